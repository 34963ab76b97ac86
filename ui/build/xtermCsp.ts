import type { Plugin } from "vite";

const NONCE = `document.querySelector("meta[property=csp-nonce]").nonce`;

const REWRITES: [RegExp, string][] = [
  [/[\w$.]+\.createElement\("style"\)/g, `Object.assign($&,{nonce:${NONCE}})`],
  [/([\w$.]+)\.setAttribute\("style",/g, `Reflect.set($1.style,"cssText",`],
];

/** Lets xterm.js, which has no nonce option, run without `style-src 'unsafe-inline'`. */
export function xtermCsp(): Plugin {
  return {
    name: "xterm-csp",
    transform: {
      filter: { id: /@xterm\/xterm\/lib\/xterm\.m?js$/ },
      handler(source: string): string {
        return REWRITES.reduce((code, [pattern, replacement]) => {
          const rewritten = code.replace(pattern, replacement);
          if (rewritten === code) this.error(`xterm.js no longer contains ${pattern}`);
          return rewritten;
        }, source);
      },
    },
  };
}
