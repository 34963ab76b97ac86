// Keeps ten tabs open until stdin closes. Headless tabs are all visible, so each one refreshes.
import { once } from "node:events";
import { constants, setPriority } from "node:os";
import { chromium } from "@playwright/test";
import { launchOptions } from "../tests/support/chromium";
import { load, newProfile, PAGES } from "./browser";

// In production the browser does not compete with the member for a CPU.
setPriority(constants.priority.PRIORITY_LOW);
const browser = await chromium.launch(launchOptions);
const profile = await newProfile(browser);
for (const path of PAGES.slice(0, 10)) await load(await profile.newPage(), path);
console.log("open");
await once(process.stdin.resume(), "end");
await browser.close();
