import com.mongodb.ConnectionString;
import com.mongodb.MongoClientSettings;
import com.mongodb.client.MongoClient;
import com.mongodb.client.MongoClients;
import java.util.regex.Pattern;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.pem.PemSslStoreBundle;
import org.springframework.boot.ssl.pem.PemSslStoreDetails;

/** Connects to the cluster in PSDB_URI. */
final class Clients {
    static final ConnectionString URI = new ConnectionString(System.getenv("PSDB_URI"));

    static MongoClient connect() {
        var settings = MongoClientSettings.builder().applyConnectionString(URI);
        // The Java driver ignores this option.
        var authorities = Pattern.compile("tlsCAFile=([^&]+)").matcher(URI.getConnectionString());
        if (authorities.find()) {
            var trusted = PemSslStoreDetails.forCertificate("file:" + authorities.group(1));
            var context = SslBundle.of(new PemSslStoreBundle(null, trusted)).createSslContext();
            settings.applyToSslSettings(tls -> tls.context(context));
        }
        return MongoClients.create(settings.build());
    }
}
