"""Serves /ready, /health, /archive and /metrics."""

import json
import socketserver
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler

from archive import BaseBackups
from clients import ERRORS, patroni, sql
from settings import ENV, MEMBER, OperationError

# Seconds for which a standby without a primary serves reads. It covers a failover.
STALE_AFTER = 30
# Prefixes and queries. Text columns become labels, and the others metrics.
QUERIES = {
    "pg_database": """select datname, pg_database_size(oid) as size_bytes,
        age(datfrozenxid) as xid_age from pg_database""",
    "pg_stat_database": """select datname, numbackends, xact_commit, xact_rollback, blks_read,
        blks_hit, tup_returned, tup_fetched, tup_inserted, tup_updated, tup_deleted, conflicts,
        temp_bytes, deadlocks, checksum_failures from pg_stat_database where datname is not null""",
    "pg_stat_activity": """select datname, state, count(*),
        max(extract(epoch from now() - xact_start)) as max_tx_duration from pg_stat_activity
        where datname is not null and state is not null group by 1, 2""",
    "pg_locks": """select mode, count(*), sum((not granted)::int) as waiting
        from pg_locks group by 1""",
    "pg_settings": "select current_setting('max_connections')::int as max_connections",
    "pg_stat_replication": """select application_name,
        max(pg_current_wal_lsn() - replay_lsn) as pg_wal_lsn_diff,
        coalesce(max(extract(epoch from replay_lag)), 0) as replay_lag_seconds
        from pg_stat_replication where not pg_is_in_recovery() group by 1""",
    "pg_stat_archiver": """select archived_count, failed_count,
        extract(epoch from now() - last_archived_time) as last_archive_age,
        (select count(*) from pg_ls_archive_statusdir() where name like '%.ready') as pending_count
        from pg_stat_archiver""",
    "pg_wal": "select count(*) as segments, sum(size) as size_bytes from pg_ls_waldir()",
}


def database_metrics() -> list[str]:
    lines = []
    for prefix, query in QUERIES.items():
        for row in sql(None, query):
            texts = {key: " ".join(it.split()) for key, it in row.items() if isinstance(it, str)}
            labels = ",".join(f"{k}={json.dumps(v, ensure_ascii=False)}" for k, v in texts.items())
            labels = labels and f"{{{labels}}}"
            values = ((key, it) for key, it in row.items() if key not in texts and it is not None)
            lines += [f"{prefix}_{key}{labels} {it}" for key, it in values]
    return sorted(lines)


def has_caught_up(member: str) -> bool:
    """Whether a standby takes part in the primary's quorum."""
    query = """select 1 from pg_stat_replication where application_name = %s
        and state = 'streaming' and sync_state = 'quorum'
        and strpos(current_setting('synchronous_standby_names'), application_name) > 0"""
    return bool(sql("primary", query, member))


class Monitor(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(self) -> None:
        super().__init__((ENV["HOST"], int(ENV["PORT_METRICS"])), Handler)
        self.backups = BaseBackups()
        self.last_in_sync = float("-inf")
        self.last_failure = float("-inf")
        # The process ID of the WAL receiver that has caught up.
        self.receiver = None

    def ready(self) -> str:
        # Probes come every 100 ms until the first success.
        if time.monotonic() - self.last_failure < 0.5:
            raise OperationError("not ready")
        try:
            self.check_replication()
        except ERRORS:
            self.last_failure = time.monotonic()
            raise
        return "ready"

    def check_replication(self) -> None:
        query = """select pg_is_in_recovery() as is_standby,
            (select pid from pg_stat_wal_receiver where status = 'streaming')"""
        is_standby, receiver = sql(None, query)[0].values()
        if not is_standby:
            # Once demoted, its data may have diverged, and it must catch up before it is ready.
            self.receiver, self.last_in_sync = None, float("-inf")
            return
        with suppress(*ERRORS):
            if receiver and (receiver == self.receiver or has_caught_up(MEMBER)):
                self.receiver, self.last_in_sync = receiver, time.monotonic()
        if time.monotonic() - self.last_in_sync > STALE_AFTER:
            raise OperationError("the standby has not caught up")

    def health(self) -> str:
        """Fails only for a process that hangs. Patroni handles one that has exited."""
        with suppress(ConnectionRefusedError):
            patroni(None, "/liveness")
        try:
            sql(None, "select 1")
        except ERRORS as error:
            if "timeout expired" in str(error):
                raise
        return "healthy"

    def archive(self) -> str:
        """Names what keeps the primary's archive from being current."""
        query = """select 1 from pg_ls_archive_statusdir(), pg_stat_archiver
            where name like '%.ready' and now() - modification > case
                when last_failed_time > coalesce(last_archived_time, '-infinity')
                then interval '30s' else interval '10min' end limit 1"""
        if sql(None, query):
            return f"problem: WAL does not reach the archive; see the log of {MEMBER}"
        if self.backups.is_failing:
            return f"problem: base backups fail; see the log of {MEMBER}"
        return "current"

    def metrics(self) -> str:
        lines = ["pg_up 0"]
        with suppress(*ERRORS):
            lines = ["pg_up 1", *database_metrics()]
        if self.backups.newest is not None:
            lines.append(f"pg_base_backup_last_success_timestamp_seconds {self.backups.newest}")
        with suppress(*ERRORS):
            lines.append(patroni(None, "/metrics").strip())
        return "\n".join(lines)


class Handler(BaseHTTPRequestHandler):
    server: Monitor
    timeout = 10

    def do_GET(self) -> None:
        monitor = self.server
        pages = {
            "/ready": monitor.ready,
            "/health": monitor.health,
            "/archive": monitor.archive,
            "/metrics": monitor.metrics,
        }
        try:
            status, text = (200, pages[self.path]()) if self.path in pages else (404, "not found")
        except ERRORS as error:
            status, text = 503, str(error)
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())

    def log_message(self, *_: object) -> None:
        pass
