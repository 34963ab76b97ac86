import { Component, type ReactNode } from "react";
import { Notice } from "@/components/Notice";

type State = { error?: string };

/** Contains the failure of a page, such as a script that an upgrade has replaced. */
export class ErrorBoundary extends Component<{ children: ReactNode }, State> {
  override state: State = {};

  static getDerivedStateFromError(error: unknown): State {
    return { error: String(error) };
  }

  override componentDidCatch(error: unknown): void {
    reportError(error);
  }

  override render(): ReactNode {
    if (this.state.error === undefined) return this.props.children;
    return (
      <Notice tone="bad" title="This page cannot be displayed">
        <p className="mono">{this.state.error}</p>
        <p>If the cluster was upgraded or unreachable, reload the page.</p>
        <button type="button" className="button small" onClick={() => location.reload()}>
          Reload
        </button>
      </Notice>
    );
  }
}
