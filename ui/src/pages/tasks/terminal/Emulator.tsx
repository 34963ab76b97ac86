import "@xterm/xterm/css/xterm.css";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { type SyntheticEvent, useEffect, useRef, useState } from "react";
import type { Schemas } from "@/api/client";
import { Message } from "@/components/Message";
import { Notice } from "@/components/Notice";
import { token } from "@/shell/theme";
import { openSession, type SessionState } from "./session";

/** Splits at spaces outside quotes. There is no expansion, because a task may have no shell. */
function splitArguments(line: string): string[] {
  const words = line.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? [];
  return words.map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

function statusText(state: SessionState | undefined, isRunning: boolean): string {
  if (state?.phase === "connecting") return "Connecting…";
  if (state?.phase === "connected") return "Connected. Shift+Esc leaves the terminal.";
  if (state?.phase === "closed") return state.message;
  return isRunning
    ? "The command runs inside the task and is audited."
    : "The task is not running.";
}

/** The command is not part of the URL and needs a click, so that a link cannot run anything. */
export function Emulator({ task }: { task: Schemas["TaskRow"] }) {
  const host = useRef<HTMLDivElement>(null);
  const button = useRef<HTMLButtonElement>(null);
  const terminal = useRef<Terminal>(undefined);
  const endSession = useRef<() => void>(undefined);
  const [command, setCommand] = useState("sh");
  const [state, setState] = useState<SessionState>();
  const isOpen = state?.phase === "connecting" || state?.phase === "connected";
  const isRunning = task.state === "running";

  useEffect(() => {
    if (!host.current) return;
    const emulator = new Terminal({
      fontFamily: token("--font-mono"),
      fontSize: 13,
      scrollback: 5000,
      screenReaderMode: true,
      theme: { background: token("--console"), foreground: token("--console-text") },
    });
    const fit = new FitAddon();
    emulator.loadAddon(fit);
    emulator.open(host.current);
    emulator.attachCustomKeyEventHandler((event) => {
      const leaves = event.key === "Escape" && event.shiftKey;
      if (leaves) {
        event.preventDefault();
        button.current?.focus();
      }
      // Without a session, Tab must move the focus as usual.
      return !leaves && endSession.current !== undefined;
    });
    const observer = new ResizeObserver(() => fit.fit());
    observer.observe(host.current);
    terminal.current = emulator;
    return () => {
      endSession.current?.();
      observer.disconnect();
      emulator.dispose();
    };
  }, []);

  function onState(next: SessionState) {
    setState(next);
    if ("message" in next) {
      endSession.current?.();
      endSession.current = undefined;
    }
  }

  function toggle(event: SyntheticEvent) {
    event.preventDefault();
    if (isOpen) {
      onState({ phase: "closed", message: "Disconnected." });
    } else if (terminal.current) {
      terminal.current.reset();
      terminal.current.focus();
      endSession.current = openSession(terminal.current, task.id, splitArguments(command), onState);
    }
  }

  return (
    <>
      <form className="toolbar" onSubmit={toggle}>
        <input
          className="mono"
          aria-label="Command"
          size={30}
          spellCheck={false}
          autoCapitalize="none"
          disabled={isOpen}
          value={command}
          onChange={(event) => setCommand(event.target.value)}
        />
        <button
          ref={button}
          type="submit"
          className={isOpen ? "button" : "button primary"}
          disabled={!isOpen && !(isRunning && command.trim())}
        >
          {isOpen ? "Disconnect" : "Connect"}
        </button>
        <output className="muted">{statusText(state, isRunning)}</output>
      </form>
      {state?.phase === "failed" && (
        <Notice tone="bad">
          <Message text={state.message} />
        </Notice>
      )}
      <div className="console">
        <div ref={host} className="terminal-host" />
      </div>
    </>
  );
}
