import type { Browser, BrowserContext, Page } from "@playwright/test";

export function setting(name: string): string {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set; run \`cargo xtask bench ui\``);
  return value;
}

export const REPEATS: number = Number(setting("KELSON_UI_REPEATS"));

/** The first ten are the open tabs of the scheduling measurement. */
export const PAGES: string[] = [
  "/",
  "/workloads",
  "/tasks",
  "/map",
  "/agents",
  "/workloads/Service/service-0?ns=team-0",
  "/agents/agt_1",
  "/events",
  "/sources",
  "/namespaces",
  "/tasks/tsk_1",
  "/members",
  "/volumes",
  "/frameworks",
  "/audit",
  "/environments",
  "/history",
  "/drift",
  "/plan",
];

/** A logged-in profile with an empty cache. */
export function newProfile(browser: Browser): Promise<BrowserContext> {
  const origin = setting("KELSON_UI_URL");
  const localStorage = [{ name: "kelson.token", value: setting("KELSON_UI_TOKEN") }];
  return browser.newContext({
    baseURL: origin,
    ignoreHTTPSErrors: true,
    viewport: { width: 1440, height: 900 },
    storageState: { cookies: [], origins: [{ origin, localStorage }] },
  });
}

/** Returns the time from navigation to the end of the first frame with a heading and nothing loading. */
export async function load(page: Page, path: string): Promise<number> {
  await page.goto(`/ui${path}`, { waitUntil: "commit", timeout: 120_000 });
  const usable = await page.evaluate(async () => {
    const has = (selector: string) => document.querySelector(selector) !== null;
    while (!has("nav") || !has("main h1") || has("[aria-busy=true]")) {
      if (performance.now() > 120_000) throw new Error(`${location.pathname} did not load`);
      await new Promise(requestAnimationFrame);
    }
    // A timer that is set in an animation frame fires after that frame is rendered.
    await new Promise((resolve) => setTimeout(resolve));
    return performance.now();
  });
  // This cluster has no repository (K0149), and simulated agents keep no logs (K0321).
  const errors = await page
    .getByText(/^(K(?!0149|0321)\d{4}|No connection|Request failed)$/)
    .allInnerTexts();
  if (errors.length > 0) throw new Error(`${path} shows an error: ${errors}`);
  return usable;
}
