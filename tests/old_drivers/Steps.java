// The steps of test_old_drivers.py, with the API that the Java drivers 3.12 and 4.2 share.
import com.mongodb.client.ClientSession;
import com.mongodb.client.MongoClient;
import com.mongodb.client.MongoClients;
import com.mongodb.client.MongoCollection;
import java.util.ArrayList;
import java.util.List;
import org.bson.Document;

public class Steps {
  public static void main(String[] words) {
    try (MongoClient client = MongoClients.create(words[0])) {
      MongoCollection<Document> orders = client.getDatabase("shop").getCollection("orders");
      orders.createIndex(new Document("n", 1));
      List<Document> documents = new ArrayList<>();
      for (int n = 0; n < 10; n++) documents.add(new Document("n", n));
      orders.insertMany(documents);
      try (ClientSession session = client.startSession()) {
        session.withTransaction(() -> {
          orders.updateOne(session, new Document("n", 1), Document.parse("{$inc: {n: 10}}"));
          return orders.deleteOne(session, new Document("n", 2));
        });
      }
      for (Document found : orders.find().sort(new Document("n", 1)).batchSize(2)) System.out.println(found.getInteger("n"));
    }
  }
}
