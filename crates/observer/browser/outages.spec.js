// What a page says when it is not live, what a viewer gets, and the pages behind a proxy.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");
const { expect, expectAccessible, freshness, heading, test } = require("./checks");
const { dev, project, variable } = require("./mesh");

const TOKEN = "a-token-of-a-viewer";

/** @param {net.Server} server */
async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return /** @type {net.AddressInfo} */ (server.address()).port;
}

async function freeAddress() {
  const placeholder = net.createServer();
  const address = `127.0.0.1:${await listen(placeholder)}`;
  await once(placeholder.close(), "close");
  return address;
}

/** A second observer on the same database. @param {string} address @param {string} nats @param {string[]} flags */
function observe(address, nats, flags) {
  const settings = ["--listen", address, "--database-url", dev.observer.database_url, "--nats-url", nats, "--nats-creds", dev.observer.nats_creds];
  return spawn(variable("MESHCTL"), ["observer", ...settings, ...flags], { env: {}, stdio: ["ignore", "ignore", "inherit"] });
}

/** A way to NATS that can be cut. */
async function linkToNats() {
  /** @type {net.Socket[]} */
  const sockets = [];
  const server = net.createServer((near) => {
    const far = net.connect(Number(new URL(dev.nats.url).port), "127.0.0.1");
    sockets.push(...[near, far].map((socket) => socket.on("error", () => socket.destroy())));
    near.pipe(far).pipe(near);
  });
  const cut = () => {
    server.close();
    sockets.forEach((socket) => socket.destroy());
  };
  return { url: `nats://127.0.0.1:${await listen(server)}`, cut };
}

test("live updates come back after a proxy's 502, and a backlog is named", { tag: "@shop" }, async ({ page }) => {
  const live = "**/api/v1/live*";
  await page.route(live, (route) => route.fulfill({ status: 502, body: "Bad Gateway" }));
  await page.goto("/flows");
  await expect(freshness(page)).toHaveText("Reconnecting");
  await project.start();
  await page.unroute(live);
  await expect(freshness(page)).toHaveText("Live");
  await expect(page.locator("#offer")).toHaveText("Show 1 new flow");

  // A real backlog of this mesh would be gone before a page has loaded.
  await page.route(live, () => {});
  await page.reload();
  await page.evaluate(`showStatus({ state: "catching_up", behind: 12400, error: null })`);
  await expect(freshness(page)).toHaveText("Catching up");
  await expect(page.getByText("12,400 events behind the stream")).toBeVisible();
});

test("the chosen theme outlasts the page", { tag: "@shop" }, async ({ page }) => {
  await page.goto("/");
  await page.getByRole("button", { name: "Switch between light and dark" }).click();
  await page.goto("/services");
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test.describe("a second observer, with a login", { tag: "@shop" }, () => {
  test.use({ httpCredentials: { username: "", password: TOKEN } });

  test("a viewer cannot act, and still sees flows when NATS is down", async ({ page }) => {
    const nats = await linkToNats();
    const address = await freeAddress();
    const observer = observe(address, nats.url, ["--viewer-tokens", TOKEN]);
    try {
      await expect(() => page.goto(`http://${address}/dead`)).toPass({ timeout: 60_000 });
      await expect(page.getByRole("link", { name: `${project.reader}/` })).toBeVisible();
      await expect(page.getByRole("link", { name: /Redrive|Discard/ })).toHaveCount(0);
      expect((await page.goto(`http://${address}/operations/redrive?service=${project.reader}&ids=1`))?.status()).toBe(403);

      await page.goto(`http://${address}/flows?state=completed`);
      await expect(freshness(page)).toHaveText("Live");
      nats.cut();
      await expect(freshness(page)).toHaveText("NATS down");
      await page.locator("tbody a").first().click();
      await expect(page.getByText("NATS cannot be reached")).toBeVisible();
      await expect(page.locator("#events")).toContainText("[masked]");
      await expectAccessible(page);
      for (const [path, title] of [["", "Overview"], ["graph", "Graph"], ["services", "Services"], ["dead", "Unavailable"]]) {
        await page.goto(`http://${address}/${path}`);
        await expect(heading(page, title).first()).toBeVisible();
      }
    } finally {
      observer.kill();
      nats.cut();
    }
  });
});

test("behind a proxy with a port and a prefix, a timeline is paged, live and may post", { tag: "@shop" }, async ({ page }) => {
  const [address, prefix] = [await freeAddress(), "/tools/observer"];
  /** @type {string[]} */
  const outside = [];
  const proxy = http.createServer((request, response) => {
    const { url = "", method, headers } = request;
    if (!url.startsWith(`${prefix}/`)) outside.push(url);
    const passed = http.request(`http://${address}${url.slice(prefix.length)}`, { method, headers: { ...headers, host: address } }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
    );
    request.pipe(passed.on("error", () => response.destroy()));
  });
  const host = `127.0.0.1:${await listen(proxy)}`;
  const observer = observe(address, dev.nats.url, ["--path-prefix", prefix, "--allowed-hosts", host]);
  const events = page.locator("#events summary strong");
  try {
    await expect(() => page.goto(`http://${host}${prefix}/`)).toPass({ timeout: 60_000 });
    await expect(freshness(page)).toHaveText("Live");
    const flow = await project.start();
    await page.getByRole("searchbox").fill(flow);
    await page.keyboard.press("Enter");
    await expect(events).toContainText(project.events);
    await page.goto(`http://${host}${prefix}/flows/${flow}?limit=2`);
    await expect(events).toHaveText(project.events.slice(0, 2));
    await expectAccessible(page);
    await page.getByRole("link", { name: "Later" }).first().click();
    await expect(events.first()).toHaveText(project.events[2]);
    await page.getByRole("link", { name: "First" }).first().click();
    await expect(events).toHaveText(project.events.slice(0, 2));

    const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
    const status = await page.evaluate(async ({ url, request }) => (await fetch(url, request)).status, { url: `${prefix}/api/v1/dead/preview`, request });
    expect(status, "refused for its body, not for its origin").toBe(400);
    expect(outside).toEqual([]);
  } finally {
    observer.kill();
    proxy.close().closeAllConnections();
  }
});
