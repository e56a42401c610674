import com.mongodb.ConnectionString;
import com.mongodb.MongoClientSettings;
import com.mongodb.MongoException;
import com.mongodb.client.MongoClient;
import com.mongodb.client.MongoClients;
import com.mongodb.client.model.Filters;
import com.mongodb.client.model.Updates;
import java.util.List;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** The probe of probes.py for the Java driver. */
public final class Probe {
    private static void operate(MongoClient client, String name) {
        var counters = client.getDatabase("hung").getCollection("counters");
        var own = Filters.eq(name);
        var add = Updates.inc("n", 1);
        var began = System.nanoTime();
        var failure = "";
        try {
            if (name.startsWith("read")) {
                counters.find(own).first();
            } else if (name.startsWith("write")) {
                counters.updateOne(own, add);
            } else {
                try (var session = client.startSession()) {
                    session.withTransaction(() -> counters.updateOne(session, own, add));
                }
            }
        } catch (MongoException error) {
            failure = error.toString();
        }
        System.out.println(name + " " + (System.nanoTime() - began) / 1_000_000 + " " + failure);
    }

    public static void main(String[] arguments) {
        var settings = System.getenv("WORKAROUND") == null ? MongoClientSettings.builder() : HungNodes.settings();
        var client = MongoClients.create(settings.applyConnectionString(new ConnectionString(arguments[0])).build());
        var names = List.of(arguments).subList(2, arguments.length);
        var threads = Executors.newScheduledThreadPool(names.size());
        for (var name : names) {
            threads.scheduleWithFixedDelay(() -> operate(client, name), 0, Long.parseLong(arguments[1]), TimeUnit.MILLISECONDS);
        }
    }
}
