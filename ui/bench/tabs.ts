// Keeps ten tabs open until stdin closes. Headless tabs are all visible, so each one refreshes.
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { chromium } from "@playwright/test";
import { launchOptions } from "../tests/support/chromium";
import { load, newProfile, PAGES, setting } from "./browser";

/** The pause that the member asks for between refreshes, and time for one to start. */
const MAX_AGE_MS = Number(setting("KELSON_UI_REFRESH_MS")) + 4000;

// In production the browser does not compete with the member for a CPU. A nice value would not
// do: Chromium resets that of its threads when it runs as root.
execFileSync("chrt", ["--idle", "--all-tasks", "--pid", "0", String(process.pid)]);
const browser = await chromium.launch(launchOptions);
// Chromium runs in a session of its own, which Linux may schedule as a group of normal weight.
const devtools = await browser.newBrowserCDPSession();
const { processInfo } = await devtools.send("SystemInfo.getProcessInfo");
const autogroup = `/proc/${processInfo.find(({ type }) => type === "browser")?.id}/autogroup`;
if (existsSync("/proc/self/autogroup")) writeFileSync(autogroup, "19");

const profile = await newProfile(browser);
await profile.addInitScript(() => performance.setResourceTimingBufferSize(100_000));
for (const path of PAGES.slice(0, 10)) await load(await profile.newPage(), path);
console.log("open");
await once(process.stdin.resume(), "end");
// A starved browser would send no requests, and so pass the measurement.
for (const page of profile.pages()) {
  const age = await page.evaluate(() => {
    const isRefresh = ({ name }: PerformanceEntry) => /\/v1\/(?!changes)/.test(name);
    const last = performance.getEntriesByType("resource").findLast(isRefresh);
    return performance.now() - (last?.startTime ?? 0);
  });
  if (age > MAX_AGE_MS) throw new Error(`${page.url()} last refreshed ${Math.round(age)} ms ago`);
}
await browser.close();
