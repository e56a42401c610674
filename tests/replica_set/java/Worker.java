import com.mongodb.client.MongoClient;
import com.mongodb.client.MongoClients;
import com.mongodb.client.TransactionBody;
import com.mongodb.client.model.Filters;
import com.mongodb.client.model.Updates;
import java.util.ArrayList;

/** The worker of workers.py for the Java driver. */
public final class Worker {
    private static volatile boolean hasEnded;

    private static void work(MongoClient client, String name, boolean isOnce) {
        var db = client.getDatabase("failover");
        var own = Filters.eq(name);
        var add = Updates.inc("n", 1);
        while (!hasEnded) {
            try (var session = client.startSession()) {
                TransactionBody<?> transfer = () -> {
                    db.getCollection("left").updateOne(session, own, add);
                    return db.getCollection("right").updateOne(session, own, add);
                };
                if (isOnce) {
                    db.getCollection("single").updateMany(own, add);
                    session.startTransaction();
                    transfer.execute();
                    session.commitTransaction();
                } else {
                    db.getCollection("single").updateOne(own, add);
                    session.withTransaction(transfer);
                }
            }
            System.out.println(name);
        }
    }

    public static void main(String[] arguments) throws Exception {
        try (var client = MongoClients.create(arguments[0])) {
            var threads = new ArrayList<Thread>();
            for (int number = 0; number < 4; number++) {
                var name = arguments[1] + " " + number;
                var thread = new Thread(() -> work(client, name, arguments.length > 2));
                thread.setUncaughtExceptionHandler((failed, error) -> {
                    error.printStackTrace();
                    System.exit(1);
                });
                thread.start();
                threads.add(thread);
            }
            System.in.readAllBytes();
            hasEnded = true;
            for (var thread : threads) {
                thread.join();
            }
        }
    }
}
