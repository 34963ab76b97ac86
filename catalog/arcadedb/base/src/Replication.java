import com.arcadedb.engine.WALFile;
import com.arcadedb.network.binary.ChannelBinaryClient;
import com.arcadedb.network.binary.QuorumNotReachedException;
import com.arcadedb.network.binary.ServerIsNotTheLeaderException;
import com.arcadedb.server.ArcadeDBServer;
import com.arcadedb.server.ha.HAServer;
import com.arcadedb.server.ha.Leader2ReplicaNetworkExecutor;
import com.arcadedb.server.ha.Replica2LeaderNetworkExecutor;
import com.arcadedb.server.ha.message.HACommand;
import com.arcadedb.server.ha.message.UpdateClusterConfiguration;
import com.arcadedb.utility.Callable;
import com.arcadedb.utility.CodeUtils;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.ReentrantLock;

/** ArcadeDB's replication, with members' DNS names and guards against false acknowledgements. */
final class Replication extends HAServer {
  private final boolean founder;
  /** Concurrent commits would reach the log out of order, which drops them from it. */
  private final Object commits = new Object();
  private final ReentrantLock connecting = new ReentrantLock();
  private final Map<String, Long> acknowledged = new HashMap<>();
  private final AtomicBoolean joined = new AtomicBoolean();
  private volatile boolean elected;
  private volatile boolean stopping;
  private volatile Thread broken;
  private volatile long epoch = -1;
  private volatile long voteExpiresAt = System.nanoTime();

  Replication(ArcadeDBServer server, boolean founder) {
    super(server, server.getConfiguration());
    this.founder = founder;
    setServerAddresses(String.join(",", Member.ALL.stream().map(Replication::address).toList()));
  }

  static String address(String member) {
    return Member.host(member) + ":2424";
  }

  long position() {
    return replicationLogFile.getLastMessageNumber();
  }

  /** A member's log stays empty until it has a complete copy of the databases. */
  boolean hasData() {
    return stopping || replicationLogFile.getSize() > 0;
  }

  boolean isElected() {
    return elected && !stopping;
  }

  /** Whether the candidate that has this member's vote may still be counting. */
  boolean votedRecently() {
    return System.nanoTime() - voteExpiresAt < 0;
  }

  /** The log position at which this member became the primary, or -1 if it is not. */
  long epoch() {
    return isElected() && hasMajority() ? epoch : -1;
  }

  private boolean hasMajority() {
    return getOnlineServers() > Member.ALL.size() / 2;
  }

  boolean isCopying() {
    return connecting.isLocked() || Member.ALL.stream().map(this::getReplica)
        .anyMatch(peer -> peer != null && peer.getStatus() == Leader2ReplicaNetworkExecutor.STATUS.JOINING);
  }

  /** Logs a no-op after a follower joins. It marks that copy complete, and makes epochs grow. */
  void markJoins() {
    if (isElected() && hasMajority() && !isCopying() && joined.getAndSet(false)) {
      synchronized (commits) {
        super.sendCommandToReplicasWithQuorum(new UpdateClusterConfiguration(getServerAddressList(), ""), 1, 0);
        if (epoch < 0) epoch = position();
      }
    }
  }

  @Override
  public void startService() {
    super.startService();
    replicationLogFile.setFlushPolicy(WALFile.FLUSH_TYPE.YES_NOMETADATA);
    replicationLogFile.setMaxArchivedChunks(15);
  }

  @Override
  public void stopService() {
    synchronized (commits) {
      if (stopping) return;
      stopping = true;
    }
    super.stopService();
  }

  @Override
  public String getServerAddress() {
    return address(Member.NAME);
  }

  @Override
  protected boolean isCurrentServer(String entry) {
    return entry.equals(getServerAddress());
  }

  /** Without this, any member that has no leader would accept followers. */
  @Override
  public ELECTION_STATUS getElectionStatus() {
    return isLeader() && !elected ? ELECTION_STATUS.VOTING_FOR_OTHERS : super.getElectionStatus();
  }

  @Override
  protected void setElectionStatus(ELECTION_STATUS status) {
    if (status == ELECTION_STATUS.VOTING_FOR_OTHERS) voteExpiresAt = System.nanoTime() + 5_000_000_000L;
    if (status != ELECTION_STATUS.DONE) {
      epoch = -1;
      elected = status == ELECTION_STATUS.LEADER_WAITING_FOR_QUORUM;
    }
    super.setElectionStatus(status);
  }

  boolean isBroken(Thread link) {
    return link == broken || !link.isAlive();
  }

  /** Drops the link to a leader. A failed connection attempt is the only public way to do so. */
  void leaveIfLost(Thread link, boolean silent) {
    if (!connecting.tryLock()) return;
    try {
      if (getLeader() == link && (silent || isBroken(link))) connectToLeader(getServerAddress(), null);
    } finally {
      connecting.unlock();
    }
  }

  /** Fails early for a silent peer, instead of after 30 s. Only Member reconnects a broken link. */
  @Override
  protected ChannelBinaryClient createNetworkConnection(String host, int port, short command) throws IOException {
    String name = host.split("\\.")[0];
    if (Thread.currentThread() instanceof Replica2LeaderNetworkExecutor link) broken = link;
    else if (!name.equals(Member.NAME) && Member.answers(name)) return super.createNetworkConnection(host, port, command);
    throw new IOException("not connecting to " + name);
  }

  /** Never waits, since the caller would hold a lock that the election needs. */
  @Override
  public void startElection(boolean wait) {
    if (!stopping && isLeader() && !elected && (founder || hasData())) super.startElection(false);
  }

  @Override
  public boolean connectToLeader(String entry, Callable<Void, Exception> onError) {
    connecting.lock();
    try {
      elected = false;
      boolean connected = super.connectToLeader(entry, onError);
      if (connected) setElectionStatus(ELECTION_STATUS.DONE);
      else if (!hasData() && position() >= 0) Server.abort("the copy from the primary was interrupted");
      return connected;
    } finally {
      connecting.unlock();
    }
  }

  @Override
  public void registerIncomingConnection(String name, Leader2ReplicaNetworkExecutor connection) {
    synchronized (commits) {
      super.registerIncomingConnection(name, connection);
    }
  }

  @Override
  public void setReplicaStatus(String name, boolean online) {
    super.setReplicaStatus(name, online);
    if (online) joined.set(true);
  }

  /** A forwarded write that times out would be reported as committed. */
  @Override
  public Object forwardCommandToLeader(HACommand command, long timeout) {
    throw new ServerIsNotTheLeaderException("Send writes to the primary", Member.host("primary") + ":2480");
  }

  @Override
  public void receivedResponse(String name, long number, Object payload) {
    synchronized (acknowledged) {
      acknowledged.put(name, number);
      acknowledged.notifyAll();
    }
    super.receivedResponse(name, number, payload);
  }

  /** Waits for joining followers, because a copy is consistent only without writes. */
  @Override
  public List<Object> sendCommandToReplicasWithQuorum(HACommand command, int quorum, long timeout) {
    while (true) {
      synchronized (commits) {
        if (epoch() < 0 || getOnlineServers() < quorum) {
          throw new QuorumNotReachedException("This server is not a primary with " + quorum + " servers online");
        }
        if (!isCopying()) return replicate(command, quorum, timeout);
      }
      CodeUtils.sleep(50);
    }
  }

  /** Counts the acknowledgements again: the base class counts an offline follower as one. */
  private List<Object> replicate(HACommand command, int quorum, long timeout) {
    try {
      long deadline = System.nanoTime() + timeout * 1_000_000;
      var responses = super.sendCommandToReplicasWithQuorum(command, quorum, timeout);
      long sent = position();
      synchronized (acknowledged) {
        while (1 + acknowledged.values().stream().filter(number -> number == sent).count() < quorum) {
          long left = (deadline - System.nanoTime()) / 1_000_000;
          if (left <= 0) throw new QuorumNotReachedException("Too few servers acknowledged entry " + sent);
          acknowledged.wait(left);
        }
      }
      return responses;
    } catch (RuntimeException | InterruptedException error) {
      // Followers may have applied what this server would now roll back.
      Server.abort("a commit's outcome is unknown: " + error);
      throw new IllegalStateException(error);
    }
  }
}
