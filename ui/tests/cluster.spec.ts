import type { Locator, Page } from "@playwright/test";
import { checkAccessibility, expect, logIn, test } from "./support/fixtures";

function rows(page: Page, table: string): Locator {
  return page.getByRole("table", { name: table, exact: true }).locator("tbody tr");
}

test("the map groups and filters agents, and links to their tasks", async ({ page }) => {
  await page.goto("/ui/map");
  await expect(page.getByRole("article")).toHaveCount(3);
  await page.getByLabel("Group by").selectOption("zone");
  await expect(page.getByRole("heading", { name: "zone=west-b" })).toBeVisible();
  await checkAccessibility(page);
  await page.getByLabel("Attribute selector").fill("zone in (west-b");
  await expect(page.getByText(/invalid selector requirement/i)).toBeVisible();
  await page.getByLabel("Attribute selector").fill("zone in (west-b)");
  await expect(page.getByRole("article")).toHaveText([/node-2/]);
  await page.getByRole("link", { name: /log-shipper/ }).click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("log-shipper");
});

test("the map previews the loss of a zone", async ({ page, cluster }) => {
  await page.goto("/ui/volumes");
  const volume = await rows(page, "Volumes").filter({ hasText: "store" }).first().innerText();
  const node = Number(/node-(\d)/.exec(volume)?.[1]);
  await page.goto("/ui/map?group=zone");
  await page.getByLabel("Preview a loss").selectOption(`zone=west-${"abc"[node - 1]}`);
  await expect(page.getByText("the cluster does not tolerate the loss of 1 node")).toBeVisible();
  const tiles = page.getByRole("article");
  await expect(tiles.filter({ hasText: "Assumed lost" })).toHaveText([
    new RegExp(`node-${node}.*Stops.*log-shipper`),
  ]);
  await expect(rows(page, "Lost tasks by workload").filter({ hasText: "log-shipper" })).toHaveText(
    /1 of 3/,
  );
  await expect(rows(page, "Lost volumes").first()).toContainText(`node-${node}`);
  await checkAccessibility(page);
  // After another test's drain, the volume's node may have no task that can move.
  const { items } = await cluster.json<{
    items: { name: string; state: string; agentName: string }[];
  }>("tasks", "-A");
  const web = items.find(({ name, state }) => name === "web.0" && state === "running");
  await page.goto(`/ui/map?lose=machine%3D${web?.agentName}`);
  await expect(tiles.filter({ hasText: "Starts" }).first()).toBeVisible();
  await page.goto("/ui/map?lose=zone%3Dwest");
  await expect(page.getByText(/try zone=west-a/i)).toBeVisible();
});

test("an agent's page shows its conditions with their remedies", async ({ page }) => {
  const condition = {
    type: "DiskPressure",
    reason: "Full",
    message: "2% is free",
    remedy: "grow it",
  };
  await page.route("**/v1/agents?*", async (route) => {
    const json = await (await route.fetch()).json();
    json.items[0].conditions = [condition];
    await route.fulfill({ json });
  });
  await page.goto("/ui/agents/agt_1");
  await expect(page.getByRole("alert").filter({ hasText: /disk pressure/i })).toHaveText(
    /2% is free.*grow it/i,
  );
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("agents are sorted by the server, and each has a page @slow", async ({ page }) => {
  await page.goto("/ui/agents?sort=name");
  await page.getByRole("button", { name: "Agent", exact: true }).click();
  await expect(rows(page, "Agents")).toHaveText([/node-3/, /node-2/, /node-1/]);
  await checkAccessibility(page);
  await page.getByRole("link", { name: /node-2/ }).click();
  await expect(rows(page, "Tasks").filter({ hasText: /log-shipper.*Running/ })).toHaveCount(1);
  await checkAccessibility(page);
  await page.getByRole("tab", { name: "Attributes" }).click();
  await expect(page.getByText("west-b")).toBeVisible();
  await page.goto("/ui/agents/agt_999");
  await expect(page.getByText("Agent not found")).toBeVisible();
});

test("members, quotas, volumes, frameworks and events are listed @slow", async ({ page }) => {
  const open = (name: string) => page.getByRole("link", { name, exact: true }).click();
  await page.goto("/ui/members");
  await expect(page.getByText("3 of 3 voters are reachable")).toBeVisible();
  await expect(rows(page, "Members").filter({ hasText: "Leader" })).toHaveCount(1);
  await checkAccessibility(page);

  await open("Namespaces");
  await page.getByLabel("Filter namespaces").fill("data");
  await expect(rows(page, "Namespaces")).toHaveText([/of 6.*of 16 GiB/]);
  await checkAccessibility(page);

  await open("Volumes");
  await expect(rows(page, "Volumes").first()).toHaveText(/data\/store.*20 GiB.*node-/);
  await checkAccessibility(page);
  await page.getByLabel("Filter volumes").fill("vol_2");
  await expect(rows(page, "Volumes")).toHaveText([/vol_2/]);

  await open("Frameworks");
  await open("daemon");
  await expect(rows(page, "Seats")).toHaveText([/infra/]);
  await checkAccessibility(page);

  await open("Events");
  await page.getByLabel("Filter events").fill("shop/payments");
  await expect(rows(page, "Events").first()).toContainText("payments");
  await expect(rows(page, "Events").filter({ hasNotText: "payments" })).toHaveCount(0);
  await checkAccessibility(page);
});

test("the audit log updates live and records a denied reader @slow", async ({
  page,
  pageAs,
  cluster,
}) => {
  const name = `audited-${Date.now()}`;
  await page.goto(`/ui/audit?q=${name}`);
  await expect(page.getByText("No changes")).toBeVisible();
  await cluster.kelson("token", "create", "--role", "reader", "--name", name);
  await expect(rows(page, "Changes")).toHaveText([/createToken/]);
  await checkAccessibility(page);

  const reader = await pageAs("reader");
  await reader.goto("/ui/audit");
  await expect(reader.getByText("K0341")).toBeVisible();
  await page.getByRole("tab", { name: "Denied requests" }).click();
  await page.getByLabel("Filter denied requests").fill("reader /v1/audit");
  await expect(rows(page, "Denied requests").first()).toContainText("K0341");
  await checkAccessibility(page);
});

test("a tenant finds and reads only its own tasks", async ({ request, cluster, adminToken }) => {
  const tenantToken = await cluster.token("tenant");
  const get = async (token: string, path: string) =>
    (await request.get(`/v1/${path}`, { headers: { Authorization: `Bearer ${token}` } })).json();
  const [foreign] = (await get(adminToken, "tasks?namespace=infra")).items;
  for (const q of [foreign.id, "log-shipper", "node-1", "control-1", "vol_1"]) {
    const [best] = (await get(adminToken, `search?q=${q}`)).items;
    expect([best.id, best.name]).toContain(q);
    expect((await get(tenantToken, `search?q=${q}`)).items).not.toContainEqual(best);
  }
  expect((await get(tenantToken, `task?task=${foreign.id}`)).error.code).toBe("K0341");
  const [own] = (await get(tenantToken, "search?q=web.0")).items;
  expect((await get(tenantToken, `task?task=${own.id}`)).name).toBe("web.0");
});

test("ten tabs share one poll, which survives its tab @slow", async ({ context, cluster }) => {
  const name = `tabs-${Date.now()}`;
  const polling = new Set<Page>();
  context.on("request", (request) => {
    if (request.url().includes("/v1/changes")) polling.add(request.frame().page());
  });
  for (let number = 0; number < 10; number++) {
    const tab = await context.newPage();
    await tab.goto(`/ui/audit?q=${name}`);
    await expect(tab.getByText("No changes")).toBeVisible();
  }
  expect(polling.size).toBe(1);
  for (const tab of [...polling]) await tab.close();
  await cluster.kelson("token", "create", "--role", "reader", "--name", name);
  for (const tab of context.pages()) await expect(rows(tab, "Changes")).toHaveCount(1);
  expect(polling.size).toBe(2);
});

test("a large cluster is a heatmap and a paged list @slow", async ({ page, nodes }) => {
  const cluster = await nodes.bootstrap(1);
  await page.goto(`${cluster.url}/ui/map`);
  await logIn(page, await cluster.token("admin"));
  await expect(page.getByText("No agents")).toBeVisible();
  nodes.spawn("fleet", ["simulate", "--agents", "120", "--addr", new URL(cluster.url).host]);
  const map = page.getByRole("button", { name: /Map of 120 agents/ });
  await expect(map).toBeVisible();
  await cluster.kelson("agents", "drain", "agt_2");
  await cluster.kelson("cordon", "agt_3");
  await expect(page.getByRole("article")).toHaveText([/agt_2.*Draining/, /agt_3.*Cordoned/]);
  await checkAccessibility(page);
  await page.mouse.move(0, 0);
  await map.press("ArrowRight");
  await map.press("Enter");
  await expect(page.getByText("took this agent out of service")).toBeVisible();
  await page.goBack();
  await map.click({ position: { x: 4, y: 4 } });
  await expect(page).toHaveURL(/agents\/agt_1$/);

  await page.goto(`${cluster.url}/ui/agents?offset=50`);
  await expect(rows(page, "Agents")).toHaveCount(50);
  await page.getByRole("button", { name: /Next/ }).click();
  await expect(rows(page, "Agents")).toHaveCount(20);
});

test("a failing framework shows its error @slow", async ({ page, nodes }) => {
  const cluster = await nodes.bootstrap(1);
  await cluster.commit(
    {
      "kelson/broken.wasm": "\0asm\r\0\x01\0",
      "kelson/broken.yaml": `apiVersion: kelson/v1
kind: Framework
metadata: {name: broken}
spec: {component: {path: broken.wasm}}
`,
    },
    "Add a component without exports",
  );
  await page.goto(`${cluster.url}/ui/frameworks`);
  await logIn(page, await cluster.token("reader"));
  await expect(page.getByText("broken is failing")).toBeVisible();
  await checkAccessibility(page);
});

test("failed backups are listed first, with their error @slow", async ({ page }) => {
  const object = { kind: "Stateful", namespace: "data", name: "store" };
  const status = { object, volume: "data", store: "offsite", schedule: "", late: false, served: 0 };
  const last = { time: "2020-01-01T00:00:00Z", method: "dump", size: "2Gi" };
  const items = [
    { ...status, slot: 0, last, test: { last: { time: last.time, result: "passed" } } },
    { ...status, slot: 1, error: "the store is full" },
    { ...status, slot: 2, last, test: { error: "it exited with status 3" } },
  ];
  await page.route("**/v1/backups/status*", (route) => route.fulfill({ json: { items } }));
  await page.goto("/ui/volumes");
  await expect(rows(page, "Backups")).toHaveText([
    /slot 1.*Failed.*store is full/,
    /slot 2.*Complete.*Test failed.*status 3/,
    /slot 0.*Complete.*ago.*Passed.*ago.*dump.*2 GiB/,
  ]);
  await checkAccessibility(page);
});
