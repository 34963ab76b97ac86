import { type ComponentType, useEffect, useState } from "react";
import { Skeleton } from "./Skeleton";

/**
 * A component whose code loads on first use. `React.lazy` would hold its fallback for 300 ms,
 * and with it the component's requests.
 */
export function deferred<Props extends object>(
  load: () => Promise<ComponentType<Props>>,
): ComponentType<Props> {
  let Component: ComponentType<Props> | undefined;
  return function Deferred(props: Props) {
    const [state, setState] = useState<{ Component?: typeof Component; error?: unknown }>({
      Component,
    });
    useEffect(() => {
      if (state.Component) return;
      load().then(
        (loaded) => {
          Component = loaded;
          setState({ Component });
        },
        (error) => setState({ error }),
      );
    }, [state.Component]);
    if (state.error) throw state.error;
    return state.Component ? <state.Component {...props} /> : <Skeleton />;
  };
}
