package kelson;

/**
 * A row of the task table; {@code tables.wit} documents the numbers. Times are cluster time in ms,
 * and {@code deadline} is when the task must have moved, or 0.
 */
public record Task(
        long id, long generation, long templateId, int slot, int agent, int state, int health,
        int flags, long stateSince, long healthySince, int exitCode, int attempts, long deadline) {

    /** Why a task is stopped. Only {@code UNHEALTHY} counts as a failure. */
    public enum Stop { REPLACED, SCALED_DOWN, REMOVED, UNHEALTHY }

    /** After a healthy life of this many ms, a failure is not part of a crash loop. */
    private static final long STEADY = 60_000;
    static final long FIRST_BACKOFF = 1000;
    /** In thousandths. */
    static final int BACKOFF_FACTOR = 1150;
    static final long MAX_BACKOFF = 300_000;

    public boolean hasEnded() { return state >= 4 && state <= 7; }

    /** Whether it exited by itself with status 0. */
    public boolean hasSucceeded() { return state == 4; }

    /** Whether it exited by itself with an error, or never started. */
    public boolean hasFailed() { return state == 5; }

    /** Whether it has neither terminated nor been asked to stop. */
    public boolean isLive() { return !hasEnded() && state != 3 && (flags & 2) == 0; }

    /** Whether it is running, ready and healthy. */
    public boolean isWorking() {
        return state == 2 && (flags & 1) != 0 && health == 1 && healthySince != 0;
    }

    public boolean isUnhealthy() { return health == 2; }

    /** When to replace this terminated task: after 1 s, growing by 15% per attempt to 5 min. */
    public long retryAt(long minHealthy) {
        if (isExcused(minHealthy)) return stateSince;
        long pause = FIRST_BACKOFF;
        for (int i = 1; i < attempts && pause < MAX_BACKOFF; i++) {
            pause = pause * BACKOFF_FACTOR / 1000;
        }
        return stateSince + Math.min(pause, MAX_BACKOFF);
    }

    /** Whether a user or its agent ended it, or it was healthy for long enough. */
    private boolean isExcused(long minHealthy) {
        long lived = Math.max(0, stateSince - healthySince);
        boolean wasHealthy = lived >= STEADY || (lived >= minHealthy && attempts <= 1);
        return (flags & 6) == 6 || (flags & 32) != 0 || (healthySince != 0 && wasHealthy);
    }
}
