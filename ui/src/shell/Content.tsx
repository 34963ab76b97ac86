import { Compass } from "lucide-react";
import { useEffect, useRef } from "react";
import { Link, Route, Switch, useLocation } from "wouter";
import { Empty } from "@/components/Empty";
import { Page } from "@/components/Page";
import { ErrorBoundary } from "./ErrorBoundary";
import { ROUTES } from "./routes";

/** The page at the current address. Navigation resets its state, the scroll and the focus. */
export function Content() {
  const [path] = useLocation();
  const main = useRef<HTMLElement>(null);
  const previous = useRef(path);
  useEffect(() => {
    if (previous.current === path) return;
    previous.current = path;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [path]);
  return (
    <main id="main" ref={main} tabIndex={-1}>
      <ErrorBoundary key={path}>
        <Switch>
          {Object.entries(ROUTES).map(([pattern, Component]) => (
            <Route key={pattern} path={pattern}>
              <Component />
            </Route>
          ))}
          <Route>
            <Page title="Page not found">
              <Empty icon={Compass} title="This address has no page">
                Press <kbd>/</kbd> to search, or go to the <Link href="/">overview</Link>.
              </Empty>
            </Page>
          </Route>
        </Switch>
      </ErrorBoundary>
    </main>
  );
}
