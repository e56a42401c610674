import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.springframework.data.mongodb.core.query.Criteria.where;

import com.mongodb.client.MongoClient;
import org.bson.Document;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.data.mongodb.MongoTransactionManager;
import org.springframework.data.mongodb.core.MongoOperations;
import org.springframework.data.mongodb.core.MongoTemplate;
import org.springframework.data.mongodb.core.query.Query;
import org.springframework.data.mongodb.core.query.Update;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

/** The three ways in which Spring Data MongoDB runs a transaction. */
class TransactionsTest {
    record Stock(String id, int left) {}

    record Sale(String id) {}

    @EnableTransactionManagement
    static class Shop {
        @Transactional(label = {"mongo:readConcern=SNAPSHOT", "mongo:writeConcern=MAJORITY", "mongo:maxCommitTime=PT30S"})
        public void order(String sale) {
            sell(template, sale);
        }
    }

    static final MongoClient client = Clients.connect();
    static final MongoTemplate template = new MongoTemplate(client, Clients.URI.getDatabase());
    static final MongoTransactionManager manager = new MongoTransactionManager(template.getMongoDatabaseFactory());

    static void sell(MongoOperations operations, String sale) {
        operations.update(Stock.class).matching(where("id").is("lamp")).apply(new Update().inc("left", -1)).first();
        operations.insert(new Sale(sale));
    }

    static void assertSold(int count) {
        assertEquals(count, template.count(new Query(), Sale.class));
        assertEquals(10 - count, template.findById("lamp", Stock.class).left());
    }

    @BeforeAll
    static void shard() {
        var command = new Document("shardCollection", Clients.URI.getDatabase() + ".sale");
        client.getDatabase("admin").runCommand(command.append("key", new Document("_id", "hashed")).append("numInitialChunks", 4));
    }

    @BeforeEach
    void reset() {
        template.remove(Sale.class).all();
        template.save(new Stock("lamp", 10));
    }

    @AfterAll
    static void disconnect() {
        client.close();
    }

    @Test
    void othersSeeTheWritesOfASessionAfterItsCommit() {
        try (var session = client.startSession()) {
            session.startTransaction();
            sell(template.withSession(session), "first");
            assertSold(0);
            session.commitTransaction();
        }
        assertSold(1);
    }

    @Test
    void aTransactionTemplateCommitsOrRollsBack() {
        var transactions = new TransactionTemplate(manager);
        transactions.executeWithoutResult(status -> sell(template, "first"));
        transactions.executeWithoutResult(status -> {
            sell(template, "second");
            assertSold(2);
            status.setRollbackOnly();
        });
        assertSold(1);
    }

    @Test
    void anExceptionRollsBackATransactionalMethod() {
        try (var context = new AnnotationConfigApplicationContext()) {
            context.registerBean(MongoTransactionManager.class, () -> manager);
            context.register(Shop.class);
            context.refresh();
            var shop = context.getBean(Shop.class);
            shop.order("first");
            assertThrows(DuplicateKeyException.class, () -> shop.order("first"));
        }
        assertSold(1);
    }
}
