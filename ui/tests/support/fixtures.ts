import AxeBuilder from "@axe-core/playwright";
import { type BrowserContext, test as base, expect, type Page } from "@playwright/test";
import { Cluster, type User } from "./cluster";
import { Nodes } from "./nodes";

export { expect };

interface Fixtures {
  /** Opens a page in a browser profile of its own. */
  pageAs(user: User | "anonymous"): Promise<Page>;
  /** An empty set of processes, for a test that needs its own cluster. */
  nodes: Nodes;
  /** Fails the test on an uncaught error, a CSP violation or an external request in a context. */
  monitor(context: BrowserContext): void;
}

interface WorkerFixtures {
  cluster: Cluster;
  adminToken: string;
}

type StorageState = Awaited<ReturnType<BrowserContext["storageState"]>>;

function storage(origin: string, token: string | undefined): StorageState {
  const localStorage = token ? [{ name: "kelson.token", value: token }] : [];
  return { cookies: [], origins: [{ origin, localStorage }] };
}

export const test = base.extend<Fixtures, WorkerFixtures>({
  cluster: [
    ({ browserName: _ }, use) => use(new Cluster(process.env.KELSON_UI_CLUSTER ?? "")),
    { scope: "worker" },
  ],
  adminToken: [async ({ cluster }, use) => use(await cluster.token("admin")), { scope: "worker" }],
  baseURL: ({ cluster }, use) => use(process.env.KELSON_UI_URL ?? cluster.url),
  storageState: ({ baseURL, adminToken }, use) => use(storage(baseURL ?? "", adminToken)),
  monitor: async ({ browserName: _ }, use) => {
    const problems: string[] = [];
    await use((context) => {
      context.on("weberror", (error) => problems.push(String(error.error().stack)));
      context.on("console", (message) => {
        if (/Content.Security.Policy/.test(message.text())) problems.push(message.text());
      });
      context.on("request", (request) => {
        const { hostname } = new URL(request.url());
        if (!["", "127.0.0.1", "localhost"].includes(hostname)) problems.push(request.url());
      });
    });
    expect(problems).toEqual([]);
  },
  context: async ({ context, monitor }, use) => {
    monitor(context);
    await use(context);
  },
  pageAs: async ({ browser, baseURL, cluster, monitor }, use) => {
    const contexts: BrowserContext[] = [];
    await use(async (user) => {
      const token = user === "anonymous" ? undefined : await cluster.token(user);
      const context = await browser.newContext({ storageState: storage(baseURL ?? "", token) });
      contexts.push(context);
      monitor(context);
      return context.newPage();
    });
    await Promise.all(contexts.map((context) => context.close()));
  },
  nodes: async ({ browserName: _ }, use) => {
    const nodes = new Nodes();
    await use(nodes);
    await nodes.stop();
  },
});

/** Fails if axe finds a serious or critical violation. */
export async function checkAccessibility(page: Page): Promise<void> {
  // Legacy mode saves a blank page per check; it only lacks cross-origin frames.
  const axe = new AxeBuilder({ page }).setLegacyMode().options({ resultTypes: ["violations"] });
  const found = (await axe.analyze()).violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}\n${node.failureSummary}`));
  expect(found).toEqual([]);
}

/** Submits the login form. */
export async function logIn(page: Page, token: string): Promise<void> {
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Log in", exact: true }).click();
}
