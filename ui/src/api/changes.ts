import { api, type Schemas, unwrap } from "./client";

interface Listener {
  onChange(): void;
  onConnection(connected: boolean): void;
}

/** The result of a poll, or `null` if it failed. */
type Cursor = Schemas["ChangeCursor"] | null;

const CHANNEL = "kelson.changes";
const RETRY_MS = 1000;
/** The server responds within 5 s even if nothing changes. */
const TIMEOUT_MS = 10_000;

function sleep(milliseconds: number, signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve(undefined);
    };
    const timer = setTimeout(wake, milliseconds);
    signal.addEventListener("abort", wake);
  });
}

function next(cursor: Cursor, stop: AbortSignal): Promise<Cursor> {
  const query = { since: cursor?.index, cluster: cursor?.cluster };
  const signal = AbortSignal.any([stop, AbortSignal.timeout(TIMEOUT_MS)]);
  return unwrap(api.GET("/v1/changes", { params: { query }, signal })).catch(() => null);
}

function isSame(a: Cursor, b: Cursor): boolean {
  return a?.index === b?.index && a?.cluster === b?.cluster;
}

async function poll(stop: AbortSignal, publish: (cursor: Cursor) => void): Promise<void> {
  let previous: Cursor = null;
  while (!stop.aborted) {
    const cursor: Cursor = await next(previous, stop);
    if (stop.aborted) return;
    publish(cursor);
    if (!cursor || !isSame(cursor, previous)) await sleep(cursor?.pauseMs ?? RETRY_MS, stop);
    previous = cursor;
  }
}

/**
 * Reports changes of the cluster while this tab is visible, until the returned function is called.
 *
 * Browsers allow six HTTP/1.1 connections per origin, so one tab polls for all. A hidden tab
 * releases that role, because the browser throttles its timers.
 */
export function subscribeToChanges({ onChange, onConnection }: Listener): () => void {
  const channel = new BroadcastChannel(CHANNEL);
  let seen: Cursor = null;
  let polling = new AbortController();

  function receive(cursor: Cursor) {
    if (document.hidden) return;
    onConnection(cursor !== null);
    if (cursor && !isSame(cursor, seen)) onChange();
    seen = cursor;
  }

  function restart() {
    polling.abort();
    if (document.hidden) return;
    polling = new AbortController();
    const { signal } = polling;
    const run = () =>
      poll(signal, (cursor) => {
        channel.postMessage(cursor);
        receive(cursor);
      });
    // Locks are unavailable in an insecure context, such as behind a plain HTTP proxy.
    const running = navigator.locks?.request(CHANNEL, { signal }, run) ?? run();
    running.catch((error) => {
      if (signal.aborted) return;
      onConnection(false);
      reportError(error);
    });
  }

  channel.onmessage = (event: MessageEvent<Cursor>) => receive(event.data);
  document.addEventListener("visibilitychange", restart);
  restart();
  return () => {
    document.removeEventListener("visibilitychange", restart);
    polling.abort();
    channel.close();
  };
}
