// Lint class path: com.arcadedb:arcadedb-server:25.3.1 com.arcadedb:arcadedb-engine:25.3.1
// Lint class path: com.arcadedb:arcadedb-network:25.3.1 io.undertow:undertow-core:2.3.18.Final
// Lint class path: com.google.code.gson:gson:2.12.1
import com.arcadedb.ContextConfiguration;
import com.arcadedb.GlobalConfiguration;
import com.arcadedb.server.ArcadeDBServer;
import com.arcadedb.server.ServerPlugin;
import com.arcadedb.server.http.HttpServer;
import io.undertow.server.handlers.PathHandler;
import java.util.logging.Logger;

/** Runs an embedded ArcadeDB server with the package's listener and replication guards. */
public final class Server extends ArcadeDBServer {
  private volatile Replication replication;
  private PathHandler routes;

  private Server(ContextConfiguration settings) {
    super(settings);
  }

  /** Takes the API's routes, and keeps the server from starting replication by itself. */
  public static final class Plugin implements ServerPlugin {
    @Override
    public void startService() {}

    @Override
    public void registerAPI(HttpServer http, PathHandler routes) {
      ((Server) http.getServer()).routes = routes;
      http.getServer().getConfiguration().setValue(GlobalConfiguration.HA_ENABLED, false);
    }
  }

  @Override
  public Replication getHA() {
    return replication;
  }

  @Override
  public synchronized void stop() {
    if (replication != null) replication.stopService();
    super.stop();
    if (replication != null) Member.markClean();
  }

  /** Exits without marking the data clean, so that the next start copies the primary's. */
  static void abort(String reason) {
    System.err.println("\nrestarting: " + reason);
    Runtime.getRuntime().halt(1);
  }

  private static ContextConfiguration settings(boolean replicated) {
    var settings = new ContextConfiguration();
    settings.setValue(GlobalConfiguration.SERVER_NAME, Member.NAME);
    settings.setValue(GlobalConfiguration.SERVER_ROOT_PASSWORD, System.getenv("PASSWORD"));
    settings.setValue(GlobalConfiguration.SERVER_PLUGINS, Plugin.class.getName());
    // The built-in plaintext listener cannot be turned off.
    settings.setValue(GlobalConfiguration.SERVER_HTTP_INCOMING_HOST, "127.0.0.1");
    settings.setValue(GlobalConfiguration.SERVER_HTTP_INCOMING_PORT, "0");
    settings.setValue(GlobalConfiguration.HA_ENABLED, replicated);
    // This role only suppresses the election at startup, which Member decides on.
    settings.setValue(GlobalConfiguration.HA_SERVER_ROLE, "replica");
    settings.setValue(GlobalConfiguration.HA_REPLICATION_INCOMING_HOST, System.getenv("HOST"));
    settings.setValue(GlobalConfiguration.HA_REPLICATION_INCOMING_PORTS, System.getenv("PORT_REPLICATION"));
    // The cluster name is the only credential of the replication protocol.
    String secret = System.getenv("REPLICATION_SECRET");
    settings.setValue(GlobalConfiguration.HA_CLUSTER_NAME, secret);
    for (var handler : Logger.getLogger("").getHandlers()) {
      handler.setFilter(record -> !String.valueOf(record.getMessage()).contains(secret));
    }
    return settings;
  }

  private void applyPassword() {
    var security = getSecurity();
    var root = security.getUser("root");
    String password = System.getenv("PASSWORD");
    if (!security.passwordMatch(password, root.getPassword())) {
      root.setPassword(security.encodePassword(password));
      security.saveUsers();
    }
  }

  public static void main(String[] args) {
    try {
      run();
    } catch (Throwable error) {
      error.printStackTrace();
      abort(error.toString());
    }
  }

  private static void run() throws Exception {
    boolean replicated = Member.ALL.size() > 1;
    var member = new Member();
    boolean founder = !replicated || member.prepareVolume();

    var server = new Server(settings(replicated));
    server.start();
    server.applyPassword();
    server.getConfiguration().setValue(GlobalConfiguration.HA_ENABLED, replicated);
    if (founder) server.getOrCreateDatabase(System.getenv("DATABASE"));
    if (replicated) {
      server.replication = new Replication(server, founder);
      server.replication.startService();
    }
    Listener.start(server.routes);
    if (replicated) member.supervise(server.replication);
    else member.serveAlone();
  }
}
