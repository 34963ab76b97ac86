import { focusManager } from "@tanstack/react-query";
import { useEffect, useState, useSyncExternalStore } from "react";
import { ApiError, isTransient } from "@/api/client";
import { type Line, LineBuffer, MAX_BYTES, MAX_LINES, type Stream } from "./LineBuffer";
import { requestLog } from "./request";

export interface Log {
  lines: Line[];
  state: "connecting" | "streaming" | "reconnecting" | "ended" | "failed";
  error?: unknown;
  /** Whether older output exists or was rotated away. */
  isPartial?: boolean;
}

const RENDER_MS = 100;
const RETRY_MS = 2000;
const AGENT_UNSUPPORTED = 501;

type Update = (change: Partial<Log>) => void;

async function read(response: Response, buffer: LineBuffer, update: Update): Promise<void> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  const isRotated = response.headers.has("kelson-truncated");
  let hasNews = false;
  const flush = () => {
    if (hasNews) update({ lines: buffer.lines(), isPartial: isRotated || buffer.isFull() });
    hasNews = false;
  };
  const timer = setInterval(flush, RENDER_MS);
  try {
    while (reader) {
      const { done, value } = await reader.read();
      if (done) return;
      buffer.append(value);
      hasNews = true;
    }
  } finally {
    clearInterval(timer);
    flush();
  }
}

/** Each connection reads the tail again and replaces the lines, so none is lost or repeated. */
async function follow(task: string, stream: Stream, signal: AbortSignal, update: Update) {
  let timestamps = true;
  while (!signal.aborted) {
    try {
      const filter = timestamps ? { timestamps, lines: MAX_LINES } : {};
      const response = await requestLog(
        { task, stream, follow: true, tail: MAX_BYTES, ...filter },
        signal,
      );
      update({ state: "streaming", error: undefined });
      await read(response, new LineBuffer(stream, timestamps), update);
      return update({ state: "ended" });
    } catch (error) {
      if (error instanceof ApiError && error.status === AGENT_UNSUPPORTED && timestamps) {
        timestamps = false;
        continue;
      }
      if (error instanceof ApiError && !isTransient(error))
        return update({ state: "failed", error });
      update({ state: "reconnecting", error });
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/** Follows a stream while the tab is visible, since browsers allow six HTTP/1.1 connections. */
export function useLog(task: string, stream: Stream): Log {
  const [log, setLog] = useState<Log>({ lines: [], state: "connecting" });
  const isVisible = useSyncExternalStore(focusManager.subscribe, () => focusManager.isFocused());
  const isWanted = isVisible && log.state !== "ended";
  useEffect(() => {
    if (!isWanted) return;
    const controller = new AbortController();
    follow(task, stream, controller.signal, (change) => {
      if (!controller.signal.aborted) setLog((before) => ({ ...before, ...change }));
    });
    return () => controller.abort();
  }, [task, stream, isWanted]);
  return log;
}
