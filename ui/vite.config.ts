import { fileURLToPath } from "node:url";
import { defineConfig } from "vite";
import { devProxy } from "./build/devProxy.ts";
import { fontLicense } from "./build/fontLicense.ts";
import { xtermCsp } from "./build/xtermCsp.ts";

export default defineConfig({
  base: "/ui/",
  plugins: [xtermCsp(), fontLicense("licenses.txt")],
  // The server replaces this placeholder in each response: see src/ui_server/assets.rs.
  html: { cspNonce: "KELSON_CSP_NONCE" },
  resolve: { alias: { "@": fileURLToPath(new URL("./src", import.meta.url)) } },
  server: {
    host: "127.0.0.1",
    cors: false,
    proxy: devProxy(process.env.KELSON_ADDR ?? "127.0.0.1:7460"),
  },
  build: {
    outDir: "generated",
    assetsInlineLimit: 0,
    license: { fileName: "licenses.txt" },
    // Libraries mark modules with "use client", which matters only for server rendering.
    rolldownOptions: { checks: { moduleLevelDirective: false } },
  },
});
