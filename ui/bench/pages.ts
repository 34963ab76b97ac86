// Measures loading, filtering, transfer size and heap, and prints the samples as JSON.
import { chromium, type Page } from "@playwright/test";
import { launchOptions } from "../tests/support/chromium";
import { load, newProfile, PAGES, REPEATS } from "./browser";

/** Text that the first unfiltered row does not contain. */
const FILTERS: Record<string, string[]> = {
  "/workloads": ["service-7", "team-13/", "service-5"],
  "/tasks": ["service-7.3", "tsk_123", "service-5.4"],
  "/agents": ["agt_77", "agt_88", "agt_99"],
  "/map": ["agt_77", "agt_88", "agt_99"],
};

/** Returns the milliseconds from the input event to the frame whose first row has the text. */
function filter(page: Page, text: string): Promise<number> {
  return page
    .locator("main input[type=search]")
    .first()
    .evaluate(async (input: HTMLInputElement, text) => {
      const isShown = () =>
        document.querySelector("main :is(tbody tr, article)")?.textContent?.includes(text);
      if (isShown()) throw new Error(`${text} is shown before filtering`);
      input.focus();
      input.select();
      const start = performance.now();
      document.execCommand("insertText", false, text);
      while (!isShown()) {
        if (performance.now() - start > 30_000) throw new Error(`no row has ${text}`);
        await new Promise(requestAnimationFrame);
      }
      return performance.now() - start;
    }, text);
}

function transferredBytes(page: Page): Promise<number> {
  return page.evaluate(() =>
    performance
      .getEntries()
      .filter((entry) => entry instanceof PerformanceResourceTiming)
      .reduce((sum, entry) => sum + entry.transferSize, 0),
  );
}

const loadMs: Record<string, number[]> = {};
const filterMs: Record<string, number[]> = {};
const firstLoadKb: number[] = [];
const heapMb: number[] = [];
const browser = await chromium.launch(launchOptions);
for (let repeat = 0; repeat < REPEATS; repeat++) {
  const profile = await newProfile(browser);
  const page = await profile.newPage();
  const devtools = await profile.newCDPSession(page);
  for (const path of PAGES) {
    loadMs[path] = [...(loadMs[path] ?? []), await load(page, path)];
    if (path === PAGES[0]) firstLoadKb.push((await transferredBytes(page)) / 1e3);
    for (const text of FILTERS[path] ?? []) {
      filterMs[path] = [...(filterMs[path] ?? []), await filter(page, text)];
    }
    heapMb.push((await devtools.send("Runtime.getHeapUsage")).totalSize / 1e6);
  }
  await profile.close();
}
await browser.close();
console.log(JSON.stringify({ loadMs, filterMs, firstLoadKb, heapMb }));
