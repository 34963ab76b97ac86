import type { ClientRequest, IncomingMessage } from "node:http";
import type { ProxyOptions } from "vite";

/** Forwards the development server's API requests to the member at `address`. */
export function devProxy(address: string): Record<string, ProxyOptions> {
  const target = new URL(address.includes("://") ? address : `http://${address}`);
  // A foreign origin stays as it is, so that the member rejects it.
  const rewriteOrigin = (outgoing: ClientRequest, { headers }: IncomingMessage): void => {
    if (headers.origin === `http://${headers.host}`) outgoing.setHeader("origin", target.origin);
  };
  const options: ProxyOptions = {
    target: target.origin,
    changeOrigin: true,
    ws: true,
    secure: target.hostname !== "127.0.0.1",
    configure(proxy): void {
      proxy.on("proxyReq", rewriteOrigin);
      proxy.on("proxyReqWs", rewriteOrigin);
    },
  };
  return { "/v1/": options, "/ui/auth/": options };
}
