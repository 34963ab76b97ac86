import { createContext, lazy, type ReactNode, Suspense, useEffect, useState } from "react";
import { useLocation, useSearch } from "wouter";
import { ToneIcon } from "@/components/ToneIcon";
import type { Action } from "./action";
import "./actions.css";

const ActionDialog = lazy(async () => ({ default: (await import("./ActionDialog")).ActionDialog }));
const TOAST_MS = 8000;

export const OpenAction = createContext<(action: Action) => void>(() => {
  throw new Error("an action is used outside ActionHost");
});

/** Owns the open action, whose button a live update may remove at any time. */
export function ActionHost({ children }: { children: ReactNode }) {
  const [action, setAction] = useState<Action>();
  const [toast, setToast] = useState<{ text: string }>();
  const url = `${useLocation()[0]}?${useSearch()}`;
  // The effect of an action contains links.
  useEffect(() => setAction(undefined), [url]);
  useEffect(() => {
    const timer = toast && setTimeout(() => setToast(undefined), TOAST_MS);
    return () => clearTimeout(timer);
  }, [toast]);
  const close = () => setAction((open) => (open === action ? undefined : open));
  return (
    <OpenAction value={setAction}>
      {children}
      <Suspense>
        {action && (
          <ActionDialog
            action={action}
            onClose={close}
            onDone={(text) => {
              close();
              setToast({ text });
            }}
          />
        )}
      </Suspense>
      <div aria-live="polite">
        {toast && (
          <div className="toast">
            <ToneIcon tone="ok" />
            {toast.text}
          </div>
        )}
      </div>
    </OpenAction>
  );
}
