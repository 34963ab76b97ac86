// Lint class path: org.apache.kafka:kafka_2.13:4.4.0 org.apache.kafka:kafka-clients:4.4.0
// Lint class path: org.apache.kafka:kafka-server:4.4.0 org.apache.kafka:kafka-server-common:4.4.0
// Lint class path: org.apache.kafka:kafka-metadata:4.4.0 org.scala-lang:scala-library:2.13.18
// Lint class path: io.prometheus.jmx:jmx_prometheus_javaagent:1.0.1 org.apache.kafka:kafka-raft:4.4.0
import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.prometheus.jmx.JmxCollector;
import io.prometheus.metrics.expositionformats.PrometheusTextFormatWriter;
import io.prometheus.metrics.instrumentation.jvm.JvmMetrics;
import io.prometheus.metrics.model.registry.PrometheusRegistry;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.BiPredicate;
import javax.management.JMException;
import javax.management.ObjectName;
import javax.net.ssl.SSLEngine;
import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import kafka.server.SharedServer;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.metadata.Replicas;

/** Starts Kafka with an HTTP port for checks and metrics. Arguments go to the storage tool first. */
public final class Server {
    private static final String HOST = System.getenv("HOST");
    private static final String OK = "ok";
    private static final int TIMEOUT_MS = 9000;
    private static final CountDownLatch STARTED = new CountDownLatch(1);

    private static volatile KafkaConfig config;
    private static volatile SharedServer shared;
    /** Null in a dedicated controller. */
    private static volatile BrokerServer broker;
    private static volatile boolean caughtUp;

    private Server() {}

    public static void main(String[] arguments) {
        try {
            HttpServer http = HttpServer.create(address("METRICS"), 0);
            http.createContext("/live", it -> check(it, Server::live));
            http.createContext("/ready", it -> check(it, Server::ready));
            http.createContext("/quorum", it -> check(it, Server::quorum));
            http.createContext("/stoppable", it -> check(it, Server::stoppable));
            http.createContext("/metrics", it -> respond(it, 200, Exporter.scrape()));
            http.setExecutor(Executors.newFixedThreadPool(8));
            http.start();
            if (arguments.length == 0 || StorageTool.execute(arguments, System.out) == 0) {
                Files.deleteIfExists(Path.of("data/creates-quorum"));
                serve();
                System.exit(0);
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        System.exit(1);
    }

    private static void serve() throws Exception {
        config = KafkaConfig.fromProps(Utils.loadProps("server.properties"), false);
        var server = new KafkaRaftServer(config, Time.SYSTEM);
        broker = ((scala.Option<?>) field(server, "broker")).getOrElse(() -> null);
        shared = (SharedServer) field(server, "sharedServer");
        Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(server)));
        server.startup();
        if (broker != null) {
            uncordon();
        }
        STARTED.countDown();
        server.awaitShutdown();
    }

    /** Without a quorum, a controlled shutdown would use the time that closing the logs needs. */
    private static void stop(KafkaRaftServer server) {
        if (broker != null) {
            broker.shutdown(Duration.ofSeconds(20));
        }
        server.shutdown();
    }

    private static Object field(KafkaRaftServer server, String name) throws ReflectiveOperationException {
        var field = KafkaRaftServer.class.getDeclaredField(name);
        field.setAccessible(true);
        return field.get(server);
    }

    /** The cordon of a scale-down would otherwise apply to the next broker with this ID. */
    private static void uncordon() throws Exception {
        var self = new ConfigResource(ConfigResource.Type.BROKER, String.valueOf(config.nodeId()));
        var cordon = new ConfigEntry("cordoned.log.dirs", "*");
        if (cordon.value().equals(image().configs().configProperties(self).get(cordon.name()))) {
            try (Admin admin = Admin.create(Utils.loadProps("admin.properties"))) {
                var delete = new AlterConfigOp(cordon, AlterConfigOp.OpType.DELETE);
                admin.incrementalAlterConfigs(Map.of(self, List.of(delete))).all().get();
            }
        }
    }

    private static MetadataImage image() {
        return broker.metadataCache().currentImage();
    }

    private static InetSocketAddress address(String port) {
        return new InetSocketAddress(HOST, Integer.parseInt(System.getenv("PORT_" + port)));
    }

    /** A started server must answer a request. A restart would not shorten log recovery, or bring a quorum back. */
    private static String live() throws IOException {
        if (STARTED.getCount() > 0) {
            return OK;
        }
        boolean plain = System.getenv("SECURITY").isEmpty();
        String port = broker == null ? (plain ? "CONTROLLER" : "QUORUM") : (plain ? "INTERNAL" : "REPLICATION");
        try (Socket socket = plain ? new Socket() : ReloadingTls.socket()) {
            socket.connect(address(port), TIMEOUT_MS);
            socket.setSoTimeout(TIMEOUT_MS);
            // Length 10, ApiVersions version 0, correlation ID 0, no client ID.
            socket.getOutputStream().write(new byte[] {0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, -1, -1});
            var response = new DataInputStream(socket.getInputStream());
            response.skipNBytes(response.readInt());
        }
        return OK;
    }

    /**
     * A broker must catch up once after its start. Later, a reassignment would make every receiving
     * broker unready, and take the bootstrap address down.
     */
    private static String ready() throws Exception {
        if (!STARTED.await(5, TimeUnit.SECONDS)) {
            return "Kafka is loading its logs, or waiting for the controllers";
        }
        if (config.getList("process.roles").contains("controller") && !caughtUp) {
            Object state = raft("current-state");
            if (!List.of("leader", "follower").contains(state) || !quorum().equals(OK)) {
                return "the controller is not a voter of an active quorum; its state is " + state;
            }
            // A member crashes if it dials a listener that the leader has not recorded.
            for (String listener : config.getList("controller.listener.names")) {
                if (shared.raftManager().client().voterNode(config.nodeId(), new ListenerName(listener)).isEmpty()) {
                    return "the quorum has not yet recorded the listener " + listener;
                }
            }
        }
        if (broker == null) {
            return OK;
        }
        var registration = image().cluster().broker(config.nodeId());
        if (registration == null || registration.fenced()) {
            return "the broker is fenced";
        }
        long behind = caughtUp ? 0 : count((topic, it) -> hasSelf(it.replicas) && !hasSelf(it.isr));
        caughtUp = behind == 0;
        return caughtUp ? OK : behind + " partitions are not in sync";
    }

    private static String quorum() throws JMException {
        // After a start, the leader is only remembered until it has sent its high watermark.
        boolean active = ((Number) raft("current-leader")).intValue() >= 0 && ((Number) raft("high-watermark")).longValue() > 0;
        return active ? OK : "there is no active controller";
    }

    /** Partitions with all replicas in sync do not count, because waiting cannot help them. */
    private static String stoppable() {
        long needed = count((topic, it) ->
            hasSelf(it.isr) && it.isr.length < it.replicas.length && it.isr.length <= minInSync(topic));
        return needed == 0 ? OK : needed + " partitions would fall below min.insync.replicas";
    }

    private static int minInSync(String topic) {
        String key = "min.insync.replicas";
        var overrides = image().configs().configProperties(new ConfigResource(ConfigResource.Type.TOPIC, topic));
        return Integer.parseInt(overrides.getOrDefault(key, config.getInt(key)).toString().trim());
    }

    private static long count(BiPredicate<String, PartitionRegistration> condition) {
        long matches = 0;
        for (var topic : image().topics().topicsById().values()) {
            matches += topic.partitions().values().stream().filter(it -> condition.test(topic.name(), it)).count();
        }
        return matches;
    }

    private static boolean hasSelf(int[] brokers) {
        return Replicas.contains(brokers, config.nodeId());
    }

    private static Object raft(String attribute) throws JMException {
        var name = new ObjectName("kafka.server:type=raft-metrics");
        return ManagementFactory.getPlatformMBeanServer().getAttribute(name, attribute);
    }

    private static void check(HttpExchange exchange, Callable<String> check) throws IOException {
        String reply;
        try {
            reply = check.call();
        } catch (Exception error) {
            reply = error.toString();
        }
        respond(exchange, reply.equals(OK) ? 200 : 503, (reply + "\n").getBytes(UTF_8));
    }

    private static void respond(HttpExchange exchange, int status, byte[] body) throws IOException {
        try (exchange) {
            exchange.getResponseHeaders().set("Content-Type", "text/plain; version=0.0.4");
            exchange.sendResponseHeaders(status, body.length);
            exchange.getResponseBody().write(body);
        }
    }

    /** The Prometheus JMX exporter, which is loaded by the first scrape. */
    private static final class Exporter {
        static {
            try {
                new JmxCollector("""
                    lowercaseOutputName: true
                    includeObjectNames: ['kafka.*:*']
                    rules:
                      - pattern: '^kafka.server<type=app-info><>version: (.+)'
                        name: kafka_version
                        labels: {version: $1}
                        value: 1
                      - {}
                    """).register();
            } catch (JMException error) {
                throw new IllegalStateException(error);
            }
            JvmMetrics.builder().register();
        }

        static byte[] scrape() throws IOException {
            var text = new ByteArrayOutputStream();
            new PrometheusTextFormatWriter(false).write(text, PrometheusRegistry.defaultRegistry.scrape());
            return text.toByteArray();
        }
    }

    /** Loads renewed certificates and CAs before a handshake. */
    public static final class ReloadingTls extends DefaultSslEngineFactory {
        private static ReloadingTls forChecks;
        private Map<String, Object> settings;

        public ReloadingTls() {}

        static synchronized Socket socket() throws IOException {
            if (forChecks == null) {
                var factory = new ReloadingTls();
                factory.configure(config.values());
                forChecks = factory;
            }
            forChecks.reload();
            return forChecks.sslContext().getSocketFactory().createSocket();
        }

        @Override
        public synchronized void configure(Map<String, ?> configs) {
            settings = new HashMap<>(configs);
            super.configure(configs);
        }

        private void reload() {
            if (shouldBeRebuilt(settings)) {
                super.configure(settings);
            }
        }

        @Override
        public synchronized SSLEngine createClientSslEngine(String host, int port, String identification) {
            reload();
            return super.createClientSslEngine(host, port, identification);
        }

        @Override
        public synchronized SSLEngine createServerSslEngine(String host, int port) {
            reload();
            return super.createServerSslEngine(host, port);
        }
    }
}
