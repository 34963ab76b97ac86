import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.TreeMap;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Supplier;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509KeyManager;
import javax.net.ssl.X509TrustManager;

/** Starts ZooKeeper with an HTTP port for checks and metrics, and with TLS between its servers. */
public final class Server {
    private static final String HOST = System.getenv("HOST");
    /** The value of the option `tls`, which is also the directory of the certificate. */
    private static final String TLS = System.getenv("TLS");
    private static final int TIMEOUT_MS = 4000;

    private Server() {}

    public static void main(String[] arguments) throws Exception {
        HttpServer http = HttpServer.create(address("PORT_METRICS"), 0);
        http.createContext("/live", it -> check(it, "ruok", "imok"));
        http.createContext("/ready", it -> check(it, "srvr", "Mode:"));
        http.createContext("/metrics", it -> respond(it, 200, metrics()));
        http.setExecutor(Executors.newFixedThreadPool(8));
        http.start();
        // It ends with System.exit, except after an error that the HTTP threads would outlive.
        try {
            Class.forName("org.apache.zookeeper.server.quorum.QuorumPeerMain")
                .getMethod("main", String[].class)
                .invoke(null, (Object) arguments);
        } catch (ReflectiveOperationException | LinkageError error) {
            error.printStackTrace();
        }
        System.exit(1);
    }

    private static InetSocketAddress address(String variable) {
        return new InetSocketAddress(HOST, Integer.parseInt(System.getenv(variable)));
    }

    /** Sends a four-letter command to the client port. Returns the reply, or the error. */
    private static String ask(String command) {
        try (Socket socket = TLS.equals("require") ? PeerTls.CONTEXT.getSocketFactory().createSocket() : new Socket()) {
            socket.connect(address("PORT_CLIENT"), TIMEOUT_MS);
            socket.setSoTimeout(TIMEOUT_MS);
            socket.getOutputStream().write(command.getBytes(UTF_8));
            return new String(socket.getInputStream().readAllBytes(), UTF_8);
        } catch (IOException error) {
            return error + "\n";
        }
    }

    private static void check(HttpExchange exchange, String command, String expected) throws IOException {
        String reply = ask(command);
        boolean passes = reply.contains(expected);
        if (!passes) {
            // The pause slows the agent's rapid probes during startup.
            LockSupport.parkNanos(250_000_000);
        }
        respond(exchange, passes ? 200 : 503, reply);
    }

    /** Converts the reply to `mntr` to the Prometheus text format. */
    private static String metrics() {
        var samples = new TreeMap<String, String>();
        samples.put("zk_serving", "0");
        for (String line : ask("mntr").split("\n")) {
            String[] fields = line.split("\t");
            if (fields.length != 2) {
                continue;
            }
            if (fields[0].equals("zk_server_state")) {
                samples.put("zk_serving", "1");
                samples.put("zk_server_state{state=\"" + fields[1] + "\"}", "1");
            } else if (fields[1].matches("-?[0-9]+(\\.[0-9]+)?(E-?[0-9]+)?")) {
                samples.put(fields[0].replaceAll("\\W", "_"), fields[1]);
            }
        }
        var text = new StringBuilder();
        samples.forEach((name, value) -> text.append(name).append(' ').append(value).append('\n'));
        return text.toString();
    }

    private static void respond(HttpExchange exchange, int status, String text) throws IOException {
        try (exchange) {
            byte[] body = text.getBytes(UTF_8);
            exchange.getResponseHeaders().set("Content-Type", "text/plain; version=0.0.4");
            exchange.sendResponseHeaders(status, body.length);
            exchange.getResponseBody().write(body);
        }
    }

    /**
     * Accepts only the certificates of this workload. ZooKeeper would accept any from the CA, which
     * issues to all workloads. Each handshake reads the files, so renewals need no restart.
     */
    public static final class PeerTls implements Supplier<SSLContext>, X509KeyManager, X509TrustManager {
        private static final String ALIAS = "workload";
        private static final SSLContext CONTEXT = new PeerTls().get();

        public PeerTls() {}

        @Override
        public SSLContext get() {
            try {
                SSLContext context = SSLContext.getInstance("TLS");
                context.init(new KeyManager[] {this}, new TrustManager[] {this}, null);
                return context;
            } catch (GeneralSecurityException error) {
                throw new IllegalStateException(error);
            }
        }

        private static byte[] read(String name) {
            try {
                return Files.readAllBytes(Path.of(TLS, name));
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }

        private static X509Certificate[] certificates(String name) {
            try {
                var all = CertificateFactory.getInstance("X.509").generateCertificates(new ByteArrayInputStream(read(name)));
                return all.toArray(new X509Certificate[0]);
            } catch (CertificateException error) {
                throw new IllegalStateException(error);
            }
        }

        /** Checks the subject, and returns the trust manager that checks the chain. */
        private X509TrustManager verifierFor(X509Certificate[] chain) throws CertificateException {
            Principal subject = chain[0].getSubjectX500Principal();
            if (!subject.equals(getCertificateChain(ALIAS)[0].getSubjectX500Principal())) {
                throw new CertificateException(subject + " is another workload");
            }
            try {
                KeyStore store = KeyStore.getInstance("JKS");
                store.load(null, null);
                for (X509Certificate ca : getAcceptedIssuers()) {
                    store.setCertificateEntry("ca" + store.size(), ca);
                }
                TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
                factory.init(store);
                return (X509TrustManager) factory.getTrustManagers()[0];
            } catch (GeneralSecurityException | IOException error) {
                throw new CertificateException(error);
            }
        }

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type) throws CertificateException {
            verifierFor(chain).checkClientTrusted(chain, type);
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type) throws CertificateException {
            verifierFor(chain).checkServerTrusted(chain, type);
        }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return certificates("ca.crt");
        }

        @Override
        public X509Certificate[] getCertificateChain(String alias) {
            return certificates("tls.crt");
        }

        @Override
        public PrivateKey getPrivateKey(String alias) {
            String text = new String(read("tls.key"), UTF_8).replaceAll("-----[A-Z ]+-----", "");
            try {
                var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(text));
                return KeyFactory.getInstance("EC").generatePrivate(encoded);
            } catch (GeneralSecurityException error) {
                throw new IllegalStateException(error);
            }
        }

        @Override
        public String chooseClientAlias(String[] types, Principal[] issuers, Socket socket) {
            return ALIAS;
        }

        @Override
        public String chooseServerAlias(String type, Principal[] issuers, Socket socket) {
            return ALIAS;
        }

        @Override
        public String[] getClientAliases(String type, Principal[] issuers) {
            return new String[] {ALIAS};
        }

        @Override
        public String[] getServerAliases(String type, Principal[] issuers) {
            return new String[] {ALIAS};
        }
    }
}
