import com.arcadedb.serializer.json.JSONObject;
import com.arcadedb.server.ha.ReplicationLogFile;
import com.arcadedb.utility.FileUtils;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;

/** Decides how this member joins the others, and reports its state to them and to the agent. */
final class Member {
  static final String NAME = System.getenv("MEMBER");
  static final List<String> ALL =
      IntStream.range(0, Integer.parseInt(System.getenv("REPLICAS"))).mapToObj(i -> "server-" + i).toList();
  private static final Path DATA = Path.of("data");
  private static final Path CLEAN = DATA.resolve("clean");
  private static final long STALL_NANOS = 30_000_000_000L;
  private static final int MISSED_HEARTBEATS = 3;
  private static final Set<String> TIMED_OUT = ConcurrentHashMap.newKeySet();

  private record Peer(String name, boolean hasData, boolean elected, long position) {}

  private volatile boolean hasData = hasLog();
  private volatile String role = "none";
  private volatile Replication replication;

  Member() throws IOException {
    var address = new InetSocketAddress(System.getenv("HOST"), Integer.parseInt(System.getenv("PORT_STATUS")));
    var http = HttpServer.create(address, 0);
    http.setExecutor(Executors.newCachedThreadPool());
    http.createContext("/ready", request -> reply(request, role.equals("none") ? 503 : 200, role));
    http.createContext("/status", request -> reply(request, 200, new JSONObject()
        .put("hasData", hasData)
        .put("elected", replication != null && replication.isElected())
        .put("position", replication == null ? -1 : replication.position()).toString()));
    http.start();
  }

  static String host(String member) {
    return member + "." + System.getenv("DOMAIN");
  }

  private static void reply(HttpExchange request, int status, String line) throws IOException {
    try (request) {
      byte[] body = (line + "\n").getBytes(StandardCharsets.UTF_8);
      request.sendResponseHeaders(status, body.length);
      request.getResponseBody().write(body);
    }
  }

  private static Optional<Peer> ask(String name) {
    long started = System.nanoTime();
    var peer = fetch(name);
    if (peer.isEmpty() && System.nanoTime() - started > 300_000_000L) TIMED_OUT.add(name);
    else TIMED_OUT.remove(name);
    return peer;
  }

  private static Optional<Peer> fetch(String name) {
    try {
      var connection = URI.create("http://" + host(name) + ":2481/status").toURL().openConnection();
      connection.setConnectTimeout(2000);
      connection.setReadTimeout(2000);
      try (var body = connection.getInputStream()) {
        var json = new JSONObject(new String(body.readAllBytes(), StandardCharsets.UTF_8));
        return Optional.of(new Peer(name, json.getBoolean("hasData"), json.getBoolean("elected"), json.getLong("position")));
      }
    } catch (IOException down) {
      return Optional.empty();
    }
  }

  /** Does not wait for a silent member again: slow rounds would keep two candidates in a split vote. */
  static boolean answers(String name) {
    return !TIMED_OUT.contains(name) && ask(name).isPresent();
  }

  private static List<Peer> peers() {
    return ALL.stream().filter(name -> !name.equals(NAME)).flatMap(name -> ask(name).stream()).toList();
  }

  private static boolean hasLog() throws IOException {
    try {
      var log = new ReplicationLogFile(DATA + "/replication/replication_" + NAME + ".rlog");
      log.close();
      return log.getLastMessageNumber() >= 0;
    } catch (RuntimeException error) {
      System.err.println("the replication log is unreadable: " + error);
      return false;
    }
  }

  static void markClean() {
    try {
      // Followers do not flush the pages that they apply.
      if (new ProcessBuilder("sync", "-f", DATA + "/.").start().waitFor() == 0) Files.writeString(CLEAN, "");
    } catch (IOException | InterruptedException error) {
      System.err.println("cannot record the clean shutdown: " + error);
    }
  }

  /** Sets aside data that may have diverged. Returns whether this member founds a new cluster. */
  boolean prepareVolume() throws IOException, InterruptedException {
    boolean clean = Files.deleteIfExists(CLEAN);
    if (!hasData) System.err.println("this member has no data: waiting for a primary, or for all members");
    while (true) {
      var peers = peers();
      boolean led = peers.stream().anyMatch(Peer::elected);
      if (hasData && (clean || !led)) return false;
      // An empty member's vote could elect a stale one, unless the newest is there to veto it.
      if (led || peers.size() == ALL.size() - 1) {
        if (!led && NAME.equals(ALL.get(0)) && peers.stream().noneMatch(Peer::hasData)) return true;
        setAside();
        return false;
      }
      Thread.sleep(250);
    }
  }

  private void setAside() throws IOException {
    Path databases = DATA.resolve("databases");
    Path previous = DATA.resolve("previous");
    FileUtils.deleteRecursively(DATA.resolve("replication").toFile());
    if (hasData) FileUtils.deleteRecursively(previous.toFile());
    hasData = false;
    // A partial copy never replaces a complete one.
    if (Files.exists(previous)) FileUtils.deleteRecursively(databases.toFile());
    else if (Files.exists(databases)) Files.move(databases, previous);
  }

  void serveAlone() {
    role = "primary 0";
  }

  /** Tracks the role, with the heartbeat that the protocol lacks, and restarts a stalled member. */
  void supervise(Replication ha) throws InterruptedException {
    replication = ha;
    long progressAt = System.nanoTime();
    long position = -1;
    long target = Long.MAX_VALUE;
    int missed = 0;
    while (true) {
      ha.markJoins();
      hasData = ha.hasData();
      var link = ha.getLeader();
      long epoch = ha.epoch();
      boolean waiting = ha.isCopying();
      if (link != null) {
        var leader = ask(link.getRemoteServerName()).filter(Peer::elected);
        long now = leader.map(Peer::position).orElse(Long.MAX_VALUE);
        boolean current = leader.isPresent() && ha.position() >= Math.min(target, now);
        role = current && hasData && !ha.isBroken(link) ? "follower" : "none";
        // The primary marks a copy complete only when no other member is still copying.
        waiting |= current && !ha.isBroken(link);
        target = now;
        missed = leader.isPresent() ? 0 : missed + 1;
        ha.leaveIfLost(link, missed >= MISSED_HEARTBEATS);
      } else {
        role = epoch < 0 ? "none" : "primary " + epoch;
        missed = 0;
        if (!waiting) waiting = seek(ha);
      }
      if (waiting || !role.equals("none") || ha.position() != position) progressAt = System.nanoTime();
      position = ha.position();
      if (System.nanoTime() - progressAt > STALL_NANOS) Server.abort("replication has stalled at entry " + position);
      Thread.sleep(role.equals("none") ? 250 : 1000);
    }
  }

  /** Joins a leader, calls an election or steps down. Returns whether it must wait for other members. */
  private static boolean seek(Replication ha) {
    var peers = peers();
    var leader = peers.stream().filter(Peer::elected).max(Comparator.comparingLong(Peer::position));
    if (ha.isElected() && leader.filter(it -> it.position() > ha.position()).isPresent()) {
      Server.abort("another member has become the primary");
    }
    if (!ha.isElected() && ha.getLeader() == null && !ha.isCopying()) {
      if (leader.isPresent()) ha.connectToLeader(Replication.address(leader.get().name()), null);
      else if (!ha.votedRecently()) ha.startElection(false);
    }
    return leader.isEmpty() && (!ha.isElected() || peers.size() < ALL.size() / 2);
  }
}
