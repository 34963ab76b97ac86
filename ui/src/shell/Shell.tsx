import "./shell.css";
import { Keyboard, Menu, Moon, Search, Sun } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";
import { UserMenu } from "@/auth/UserMenu";
import { Dialog } from "@/components/Dialog";
import { Notice } from "@/components/Notice";
import { Content } from "./Content";
import logo from "./logo.svg";
import { NamespacePicker } from "./NamespacePicker";
import { Navigation } from "./Navigation";
import { SearchDialog } from "./SearchDialog";
import { ShortcutsDialog, useShortcuts } from "./shortcuts";
import { setTheme, useTheme } from "./theme";
import { useLiveUpdates } from "./useLiveUpdates";

export function Shell() {
  const [dialog, setDialog] = useState<"search" | "shortcuts" | "menu">();
  const close = () => setDialog(undefined);
  const staleSince = useLiveUpdates();
  const otherTheme = useTheme() === "dark" ? "light" : "dark";
  useShortcuts(setDialog);
  return (
    <div className="shell" data-stale={staleSince !== undefined}>
      <a className="button skip-link" href="#main">
        Skip to content
      </a>
      <aside className="sidebar">
        <Link href="/" className="brand">
          <img src={logo} alt="" width={24} height={24} />
          Kelson
        </Link>
        <Navigation />
      </aside>
      <div className="grow">
        <header className="shell-header">
          <div className="topbar">
            <button
              type="button"
              className="icon-button menu-button"
              aria-label="Menu"
              onClick={() => setDialog("menu")}
            >
              <Menu size={18} />
            </button>
            <NamespacePicker />
            <button
              type="button"
              className="button search-button"
              aria-label="Search names and IDs"
              onClick={() => setDialog("search")}
            >
              <Search size={14} />
              <span className="wide grow">Search names and IDs</span>
              <kbd className="wide">/</kbd>
            </button>
            <span className={`connection tone-${staleSince ? "warn" : "ok"}`}>
              <span className="wide">{staleSince ? "Reconnecting" : "Live"}</span>
            </span>
            <button
              type="button"
              className="icon-button wide"
              aria-label="Keyboard shortcuts"
              onClick={() => setDialog("shortcuts")}
            >
              <Keyboard size={16} />
            </button>
            <button
              type="button"
              className="icon-button"
              aria-label={`Use the ${otherTheme} theme`}
              onClick={() => setTheme(otherTheme)}
            >
              {otherTheme === "dark" ? <Moon size={16} /> : <Sun size={16} />}
            </button>
            <UserMenu />
          </div>
          {staleSince && (
            <Notice tone="warn">
              <strong>This data may be stale.</strong> Updates stopped at{" "}
              {staleSince.toLocaleTimeString()} and resume when the cluster responds. If{" "}
              {location.host} is down, open the UI on another member.
            </Notice>
          )}
        </header>
        <Content />
      </div>
      {dialog === "search" && <SearchDialog onClose={close} />}
      {dialog === "shortcuts" && <ShortcutsDialog onClose={close} />}
      {dialog === "menu" && (
        <Dialog title="Menu" onClose={close}>
          <Navigation onNavigate={close} />
        </Dialog>
      )}
    </div>
  );
}
