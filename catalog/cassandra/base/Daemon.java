// Lint class path: org.apache.cassandra:cassandra-all:5.0.9 org.mindrot:jbcrypt:0.4
// Lint class path: com.fasterxml.jackson.core:jackson-databind:2.19.2 com.google.code.findbugs:jsr305:2.0.2
// Lint class path: io.prometheus.jmx:jmx_prometheus_javaagent:1.0.1
package kelson;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.prometheus.jmx.JmxCollector;
import io.prometheus.metrics.expositionformats.PrometheusTextFormatWriter;
import io.prometheus.metrics.instrumentation.jvm.JvmMetrics;
import io.prometheus.metrics.model.registry.PrometheusRegistry;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.Principal;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import javax.management.JMException;
import org.apache.cassandra.auth.IInternodeAuthenticator;
import org.apache.cassandra.concurrent.Stage;
import org.apache.cassandra.config.DatabaseDescriptor;
import org.apache.cassandra.cql3.QueryProcessor;
import org.apache.cassandra.db.ConsistencyLevel;
import org.apache.cassandra.db.Keyspace;
import org.apache.cassandra.db.SystemKeyspace;
import org.apache.cassandra.exceptions.CassandraException;
import org.apache.cassandra.gms.FailureDetector;
import org.apache.cassandra.locator.InetAddressAndPort;
import org.apache.cassandra.locator.SimpleStrategy;
import org.apache.cassandra.security.SSLFactory;
import org.apache.cassandra.service.CassandraDaemon;
import org.apache.cassandra.service.StorageService;
import org.apache.cassandra.utils.FBUtilities;
import org.apache.cassandra.utils.JsonUtils;
import org.mindrot.jbcrypt.BCrypt;

/** Starts Cassandra with the role `admin`, and with an HTTP port for checks, metrics and the ring. */
public final class Daemon extends CassandraDaemon {
    private static final Map<String, String> ENV = System.getenv();
    private static final int ORDINAL = Integer.parseInt(ENV.get("ORDINAL"));
    private static final boolean AUTHENTICATION = Boolean.parseBoolean(ENV.get("AUTHENTICATION"));
    /** The value of the option `tls`, which is also the directory of the certificate. */
    private static final String TLS = ENV.get("TLS");
    /** The low half of a host ID is this plus the member's ordinal. */
    private static final long MEMBER_TAG = 0x806b_656c_736f_6e00L;
    private static final int PEER_TIMEOUT_MS = 4000;
    private static final String OK = "ok\n";

    private final CountDownLatch started = new CountDownLatch(1);
    private volatile boolean announced;
    private volatile boolean hadPeers;
    private long certificateTimes;

    private Daemon() {}

    public static void main(String[] arguments) {
        var daemon = new Daemon();
        try {
            daemon.serveHttp();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        daemon.activate();
        daemon.started.countDown();
    }

    private void serveHttp() throws IOException {
        var address = new InetSocketAddress(ENV.get("HOST"), Integer.parseInt(ENV.get("PORT_METRICS")));
        HttpServer http = HttpServer.create(address, 0);
        http.createContext("/live", it -> respond(it, this::live));
        http.createContext("/ready", it -> respond(it, this::ready));
        http.createContext("/ring", it -> respond(it, this::ring));
        http.createContext("/up", it -> respond(it, this::up));
        http.createContext("/metrics", it -> respond(it, () -> Exporter.scrape()));
        http.setExecutor(Executors.newFixedThreadPool(8));
        http.start();
    }

    /** Runs after the system tables are loaded, and before gossip starts. */
    @Override
    public void setupVirtualKeyspaces() {
        super.setupVirtualKeyspaces();
        if (SystemKeyspace.getBootstrapState() == SystemKeyspace.BootstrapState.NEEDS_BOOTSTRAP) {
            SystemKeyspace.setLocalHostId(new UUID(UUID.randomUUID().getMostSignificantBits(), MEMBER_TAG + ORDINAL));
        }
        if (!TLS.isEmpty()) {
            // Cassandra's own check runs every ten minutes, which is longer than a rotation of the CA.
            Executors.newSingleThreadScheduledExecutor().scheduleWithFixedDelay(this::reloadTls, 0, 3, TimeUnit.SECONDS);
        }
    }

    private void reloadTls() {
        long times = new File(TLS, "combined.pem").lastModified() + new File(TLS, "ca.crt").lastModified();
        if (times != certificateTimes) {
            certificateTimes = times;
            SSLFactory.clearSslContextCache();
        }
    }

    /** Runs after the node has joined, and opens the CQL port. */
    @Override
    public void start() {
        if (SystemKeyspace.bootstrapComplete()) {
            try {
                Files.write(Path.of("data/seed"), new byte[0]);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            writeRoles();
            replicateRoles();
        }
        super.start();
    }

    /** Every member writes its own copy, so this needs no quorum. */
    private static void writeRoles() {
        QueryProcessor.executeInternal(
            "INSERT INTO system_auth.roles (role, is_superuser, can_login, salted_hash) VALUES ('admin', true, true, ?)",
            BCrypt.hashpw(ENV.get("PASSWORD"), BCrypt.gensalt()));
        // Cassandra writes its default superuser, whose password is public, with the timestamp 0.
        QueryProcessor.executeInternal("DELETE FROM system_auth.roles USING TIMESTAMP 1 WHERE role = 'cassandra'");
    }

    /** As the ring grows, gives the roles up to three replicas in different racks. */
    private static void replicateRoles() {
        int size = nodes().size();
        var keyspace = Keyspace.open("system_auth");
        int copies = keyspace.getReplicationStrategy().getReplicationFactor().allReplicas;
        // Another strategy moves no data while every node is a replica.
        boolean ignoresRacks = keyspace.getReplicationStrategy() instanceof SimpleStrategy && size > 1 && size <= 3;
        if (liveNodes().size() < size || (copies >= Math.min(size, 3) && !ignoresRacks)) {
            return;
        }
        try {
            QueryProcessor.process("ALTER KEYSPACE system_auth WITH replication = "
                + "{'class': 'NetworkTopologyStrategy', 'datacenter1': " + Math.max(copies, Math.min(size, 3)) + "}",
                ConsistencyLevel.ONE);
            if (copies < size) {
                // Read repair fills the new replicas.
                keyspace.getMetadata().tables.forEach(it -> QueryProcessor.process("SELECT * FROM " + it, ConsistencyLevel.ALL));
            }
        } catch (CassandraException error) {
            System.err.println("cannot replicate system_auth; check its replication and run the plan repair: " + error);
        }
    }

    private static Set<InetAddressAndPort> nodes() {
        return StorageService.instance.getTokenMetadata().getAllMembers();
    }

    private static List<String> liveNodes() {
        return nodes().stream().filter(FailureDetector.instance::isAlive).map(it -> it.getHostAddressAndPort()).toList();
    }

    private String up() {
        require(started.getCount() == 0, "Cassandra is starting");
        return String.join("\n", liveNodes());
    }

    private String ring() {
        require(started.getCount() == 0 && SystemKeyspace.bootstrapComplete(), "the node is not in the ring");
        var metadata = StorageService.instance.getTokenMetadata();
        var entries = new ArrayList<Map<String, Object>>();
        for (var node : nodes()) {
            UUID id = metadata.getHostId(node);
            String rack = DatabaseDescriptor.getEndpointSnitch().getRack(node);
            long ordinal = id.getLeastSignificantBits() - MEMBER_TAG;
            entries.add(Map.of(
                // A node that package 1.0.0 created has a random ID, and its member's name as its rack.
                "member", ordinal >>> 8 == 0 ? "node-" + ordinal : rack,
                "id", id.toString(),
                "rack", rack,
                "address", node.getHostAddressAndPort(),
                "local", node.equals(FBUtilities.getBroadcastAddressAndPort()),
                "tokens", metadata.getTokens(node).stream().map(Object::toString).toList()));
        }
        return JsonUtils.writeAsJsonString(entries);
    }

    /** A start has no time limit, because it can include streaming. */
    private String live() throws Exception {
        if (started.getCount() == 0 && !Stage.READ.executor().isShutdown()) {
            var read = CompletableFuture.supplyAsync(SystemKeyspace::bootstrapInProgress, Stage.READ.executor());
            require(!read.get(15, TimeUnit.SECONDS), "streaming has failed");
        }
        return OK;
    }

    /** Passes once the node serves CQL, and every member that responds has marked it as up. */
    private String ready() throws InterruptedException {
        require(started.await(5, TimeUnit.SECONDS), "Cassandra is starting or joining the ring");
        require(isNativeTransportRunning(), "CQL is off, and the node is " + StorageService.instance.getOperationMode());
        // Members of package 1.0.0 have no HTTP port, so only this node's view of them is available.
        long older = peers("STORAGE").count() - peers("METRICS").count();
        announced = announced || (liveNodes().size() > older && peers("METRICS").parallel().noneMatch(Daemon::isDownFor));
        require(announced, "another member has not yet marked this node as up");
        boolean hasPeers = liveNodes().size() > 1;
        // The first member to start must become ready alone, and one of two must survive an update.
        hadPeers |= hasPeers || peers("STORAGE").count() >= nodes().size();
        require(hasPeers || !hadPeers || !AUTHENTICATION || nodes().size() < 3,
            "all other nodes are down, so logins have no quorum");
        return OK;
    }

    private static Stream<String> peers(String port) {
        return Stream.of(ENV.get("PEERS_NODE_" + port).split(",")).filter(it -> !it.isEmpty());
    }

    private static boolean isDownFor(String peer) {
        try {
            var connection = URI.create("http://" + peer + "/up").toURL().openConnection();
            connection.setConnectTimeout(PEER_TIMEOUT_MS);
            connection.setReadTimeout(PEER_TIMEOUT_MS);
            try (var body = connection.getInputStream()) {
                String self = FBUtilities.getBroadcastAddressAndPort().getHostAddressAndPort();
                return new String(body.readAllBytes(), UTF_8).lines().noneMatch(self::equals);
            }
        } catch (IOException unreachable) {
            return false;
        }
    }

    private static void require(boolean condition, String problem) {
        if (!condition) {
            throw new IllegalStateException(problem);
        }
    }

    private static void respond(HttpExchange exchange, Callable<String> handler) throws IOException {
        int status = 200;
        String text;
        try {
            text = handler.call();
        } catch (Exception error) {
            status = 503;
            text = (error instanceof IllegalStateException ? error.getMessage() : error) + "\n";
        }
        try (exchange) {
            byte[] body = text.getBytes(UTF_8);
            exchange.getResponseHeaders().set("Content-Type", "text/plain; version=0.0.4");
            exchange.sendResponseHeaders(status, body.length);
            exchange.getResponseBody().write(body);
        }
    }

    /** The Prometheus JMX exporter, which is loaded by the first scrape. Each table would add hundreds of series. */
    private static final class Exporter {
        static {
            try {
                new JmxCollector("""
                    lowercaseOutputName: true
                    includeObjectNames: ['org.apache.cassandra.metrics:*']
                    excludeObjectNames: ['*:keyspace=*,*', '*:type=ColumnFamily,*', '*:type=Messaging,*', '*:type=DroppedMessage,name=*Latency,*']
                    """).register();
            } catch (JMException error) {
                throw new IllegalStateException(error);
            }
            JvmMetrics.builder().register();
        }

        static String scrape() throws IOException {
            var text = new ByteArrayOutputStream();
            new PrometheusTextFormatWriter(false).write(text, PrometheusRegistry.defaultRegistry.scrape());
            long repaired = new File("data/repaired").lastModified() / 1000;
            return text.toString(UTF_8) + "cassandra_repair_last_success_timestamp_seconds " + repaired + "\n";
        }
    }

    /** Accepts only the certificates of this workload, because the CA issues to all workloads. */
    public static final class Peers implements IInternodeAuthenticator {
        private final Principal workload;

        public Peers() throws IOException, CertificateException {
            try (var file = Files.newInputStream(Path.of(TLS, "tls.crt"))) {
                workload = subject(CertificateFactory.getInstance("X.509").generateCertificate(file));
            }
        }

        private static Principal subject(Certificate certificate) {
            return ((X509Certificate) certificate).getSubjectX500Principal();
        }

        @Override
        public boolean authenticate(InetAddress host, int port, Certificate[] chain, InternodeConnectionDirection direction) {
            return direction == InternodeConnectionDirection.OUTBOUND_PRECONNECT
                || (chain != null && chain.length > 0 && workload.equals(subject(chain[0])));
        }

        @Override
        public void validateConfiguration() {
            // It has no parameters.
        }
    }
}
