import { readFileSync } from "node:fs";
import type { Plugin } from "vite";

const FONT = "@fontsource-variable/inter";

/** Appends the font's license to Vite's notices, which cover only JavaScript modules. */
export function fontLicense(fileName: string): Plugin {
  return {
    name: "font-license",
    generateBundle: {
      order: "post",
      handler(_options, bundle): void {
        const notices = bundle[fileName];
        if (notices?.type !== "asset") this.error(`the bundle has no ${fileName}`);
        const license = readFileSync(`node_modules/${FONT}/LICENSE`, "utf8");
        notices.source = `${notices.source}\n## ${FONT} (OFL-1.1)\n\n${license}`;
      },
    },
  };
}
