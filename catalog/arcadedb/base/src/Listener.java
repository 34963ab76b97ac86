import io.undertow.Undertow;
import io.undertow.server.HttpHandler;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardWatchEventKinds;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;

/** The client port. ArcadeDB's own TLS setting breaks replication and never reloads a certificate. */
final class Listener {
  private static final Path TLS = Path.of("tls");

  private Listener() {}

  static void start(HttpHandler routes) throws IOException, GeneralSecurityException {
    String host = System.getenv("HOST");
    int port = Integer.parseInt(System.getenv("PORT_HTTP"));
    var builder = Undertow.builder().setHandler(routes).setWorkerThreads(200);
    if (!Boolean.parseBoolean(System.getenv("TLS"))) {
      builder.addHttpListener(port, host).build().start();
      return;
    }
    var renewals = TLS.getFileSystem().newWatchService();
    TLS.register(renewals, StandardWatchEventKinds.ENTRY_CREATE);
    var undertow = builder.addHttpsListener(port, host, context()).build();
    undertow.start();
    new Thread(() -> {
      while (true) {
        try {
          var key = renewals.take();
          key.pollEvents();
          key.reset();
          undertow.getListenerInfo().get(0).setSslContext(context());
        } catch (IOException | GeneralSecurityException error) {
          System.err.println("cannot load the renewed certificate: " + error);
        } catch (InterruptedException stopped) {
          return;
        }
      }
    }, "certificate").start();
  }

  private static SSLContext context() throws IOException, GeneralSecurityException {
    String pem = Files.readString(TLS.resolve("tls.key")).replaceAll("-----.*-----", "");
    var key = KeyFactory.getInstance("EC").generatePrivate(new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem)));
    var store = KeyStore.getInstance("JKS");
    store.load(null, null);
    try (var file = Files.newInputStream(TLS.resolve("tls.crt"))) {
      var chain = CertificateFactory.getInstance("X.509").generateCertificates(file);
      store.setKeyEntry("server", key, new char[0], chain.toArray(Certificate[]::new));
    }
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, new char[0]);
    var context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), null, null);
    return context;
  }
}
