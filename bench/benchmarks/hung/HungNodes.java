import com.mongodb.MongoClientSettings;
import com.mongodb.MongoSocketReadTimeoutException;
import com.mongodb.connection.TransportSettings;
import com.mongodb.event.ServerDescriptionChangedEvent;
import com.mongodb.event.ServerListener;
import io.netty.channel.group.ChannelGroup;
import io.netty.channel.group.DefaultChannelGroup;
import io.netty.channel.socket.nio.NioSocketChannel;
import io.netty.util.concurrent.GlobalEventExecutor;
import java.net.InetSocketAddress;

/**
 * Closes the connections to a node whose monitor has timed out, so that the driver retries their operations.
 * For applications to copy (docs/operate/HUNG_NODES.md). Only the Netty transport gives access to the connections.
 */
public final class HungNodes implements ServerListener {
    private static final ChannelGroup OPEN = new DefaultChannelGroup(GlobalEventExecutor.INSTANCE);

    public static final class Channel extends NioSocketChannel {
        public Channel() {
            OPEN.add(this);
        }
    }

    public static MongoClientSettings.Builder settings() {
        return MongoClientSettings.builder()
            .transportSettings(TransportSettings.nettyBuilder().socketChannelClass(Channel.class).build())
            .applyToServerSettings(server -> server.addServerListener(new HungNodes()));
    }

    @Override
    public void serverDescriptionChanged(ServerDescriptionChangedEvent event) {
        var node = event.getNewDescription();
        if (node.getException() instanceof MongoSocketReadTimeoutException) {
            var address = new InetSocketAddress(node.getAddress().getHost(), node.getAddress().getPort());
            OPEN.close(channel -> address.equals(channel.remoteAddress()));
        }
    }
}
