// Two operators and a viewer handle an incident in the shop, behind nginx. Addresses are relative to its prefix.
const { readdirSync, readFileSync, writeFileSync } = require("node:fs");
const path = require("node:path");
const { expect, expectAccessible, freshness, heading, noteProblems, test } = require("./checks");
const { dev, meshctl, project, variable } = require("./mesh");
const { observeBehindNginx, PASSWORD } = require("./servers");

/** @typedef {import("@playwright/test").Page} Page */

/**
 * `hostile` is an order that no subscriber can read. Each of the 216 flows of `many` has one dead letter at payments, all with one
 * error and 11 attempts, and ready for a redrive. The key of the second is also the id of the third one's event.
 */
const seeded = /** @type {{ hostile: string, many: string[] }} */ (JSON.parse(variable("SEEDED")));
const SUBSCRIBER = "services/inventory/reserve-stock";

/** @type {Awaited<ReturnType<typeof observeBehindNginx>>} */
let proxy;
/** @type {import("@playwright/test").Browser} */
let chromium;
/** @type {string[]} */
const problems = [];

/** Each page has a browser context of its own, since one has only six connections. @param {string} username @param {string} address */
async function open(username, address) {
  const page = await chromium.newPage({ baseURL: proxy.url, httpCredentials: { username, password: PASSWORD } });
  await noteProblems(page, problems);
  await expect(async () => {
    await page.goto(address);
    await expect(page.locator(".who")).toContainText(username, { timeout: 1 });
  }).toPass({ timeout: 60_000 });
  return page;
}

/** @param {Page} page @param {string} button @param {string} reason */
async function submit(page, button, reason) {
  await page.getByLabel("Reason").fill(reason);
  await page.getByRole("button", { name: button, exact: true }).click();
}

/** A page that has lost its connection keeps its form as it was. @param {Page} page */
async function freeze(page) {
  await page.route("**/api/v1/live*", (route) => route.abort());
  await page.reload();
  await expect(freshness(page)).toHaveText("Reconnecting");
}

test.describe.configure({ mode: "serial" });

test.beforeAll(async ({ browser }) => {
  chromium = browser;
  proxy = await observeBehindNginx();
});

test.afterEach(async () => {
  await Promise.all(chromium.contexts().map((context) => context.close()));
  expect(problems).toEqual([]);
});

test.afterAll(() => proxy.stop());

test("a pause shows everywhere, and no stale page undoes it", async () => {
  const kim = await open("kim", SUBSCRIBER);
  const sam = await open("sam", SUBSCRIBER);
  await freeze(sam);
  await expect(kim.locator("#parked")).toHaveText("0");
  for (const unusable of ["   ", "x".repeat(501)]) {
    await kim.getByLabel("Reason").fill(unusable);
    await expect(kim.locator("input:invalid[name=reason]")).toHaveValue(unusable);
  }
  await submit(kim, "Pause", "the warehouse is down");
  await expect(kim.locator("#pause")).toContainText(/By kim, .*because: the warehouse is down/);
  await kim.getByLabel("Reason").fill("the warehouse is back");
  const orders = await Promise.all([project.start(), project.start(), project.start()]);
  await expect(kim.locator("#parked")).toHaveText("3");
  await expect(kim.getByLabel("Reason"), "an update keeps what is typed").toHaveValue("the warehouse is back");

  await submit(sam, "Pause", "just in case");
  await expect(sam.locator("#refusal")).toContainText("paused by kim, because: the warehouse is down");
  await expectAccessible(sam);

  const vic = await open("vic", "./?utm_source=mail");
  await expect(vic.locator("#service-inventory .badge").first()).toHaveText("Paused");
  await expect(vic.locator("#pause-inventory-reserve-stock")).toContainText("the warehouse is down");
  await expectAccessible(vic);
  await vic.goto("services");
  await expect(vic.locator("#service-inventory header .badge")).toHaveText("Paused");
  await expect(vic.locator("#service-orders header .badge")).toHaveText("Up");
  await expectAccessible(vic);
  const parked = await open("kim", "dead?subscriber=reserve-stock");
  await expect(parked.locator(".group", { hasText: "3 × paused" })).toContainText("the warehouse is down");
  await expect(parked.getByRole("link", { name: "Redrive" })).toHaveCount(0);
  await expectAccessible(parked);
  await parked.close();

  await expect(async () => {
    await vic.goto("flows?cause=paused&utm_source=mail");
    await expect(vic.locator("tbody tr")).toHaveCount(3, { timeout: 1000 });
  }).toPass();
  await expect(vic.locator("#ignored")).toContainText("utm_source");
  await kim.getByRole("button", { name: "Resume" }).click();
  await expect(kim.locator("#state")).toHaveText("Running");
  await expect(kim.locator("#parked")).toHaveText("0");
  await expect(heading(vic, "No flow matches")).toBeVisible();
  await expect(freshness(vic)).toHaveText("Live");

  await submit(sam, "Resume", "");
  await expect(sam.locator("#refusal")).toContainText("resumed by kim, because: the warehouse is back");

  const events = vic.locator("#events summary strong");
  await vic.getByRole("searchbox").fill(orders[0]);
  await vic.keyboard.press("Enter");
  await expect(events).toContainText(project.events);
  await vic.goto(`flows/${orders[0]}?limit=2`);
  await vic.getByRole("link", { name: "Later" }).first().click();
  await expect(events.first()).toHaveText(project.events[2]);
  await vic.getByRole("link", { name: "First" }).first().click();
  await expect(events).toHaveText(project.events.slice(0, 2));
});

test("a list that is filtered by state and time has its total, and a way back", async () => {
  const page = await open("vic", "flows?state=undeclared&since=1h");
  for (const [link, range] of [["Older", "51 to 100"], ["Older", "101 to 150"], ["Newer", "51 to 100"], ["Newer", "1 to 50"]]) {
    await page.getByRole("link", { name: link }).click();
    await expect(page.locator("#total")).toHaveText(`${range} of 216 flows, newest first`);
  }
  await page.setViewportSize({ width: 360, height: 720 });
  await page.goto("flows?state=undeclared&limit=3");
  await expect(page.locator(".tabs [aria-current]")).toBeInViewport({ ratio: 1 });
  await page.getByRole("link", { name: "Older" }).click();
  await expectAccessible(page);
});

test("a dead letter that is redriven or discarded keeps its page, which leads to its flow and back", async () => {
  const kim = await open("kim", "dead");
  // While either is still a dead letter, the flow is said to wait for that one.
  for (const service of ["inventory", "payments"]) {
    await kim.goto(`dead?service=${service}&flow=${seeded.hostile}`);
    await kim.getByRole("link", { name: "Discard", exact: true }).click();
    await submit(kim, "Discard 1 dead letter", "nobody placed it");
    await kim.locator("#members a.mono").click();
    await expect(kim.locator("#redrives li", { hasText: `${service}/` })).toContainText(/By kim, .*because: nobody placed it/);
  }
  await expect(kim.locator("#why")).toContainText(/Discarded at payments[^]*By kim, .*because: nobody placed it/);
  await expectAccessible(kim);
  await kim.locator("#why .notice", { hasText: "Discarded" }).getByRole("link", { name: "Open the dead letter" }).click();
  await expect(kim.locator("#acts")).toContainText(/Discarded By kim, .*because: nobody placed it/);
  await expectAccessible(kim);
  const discarded = await kim.locator("h1").innerText();
  await kim.goto("dead?service=payments");
  await kim.getByRole("link", { name: "Discarded" }).click();
  await expect(kim.locator("tbody tr")).toHaveText([new RegExp(`${discarded}[^]*by kim`)]);
  await expectAccessible(kim);

  // A service without a database has a history too.
  await kim.goto(`dead?service=notifications&flow=${seeded.hostile}`);
  await kim.getByRole("link", { name: "Redrive", exact: true }).click();
  await submit(kim, "Redrive 1 dead letter", "worth a try");
  await kim.locator("#members a.mono").click();
  await kim.locator("#redrives li", { hasText: "worth a try" }).getByRole("link", { name: "notifications/" }).click();
  await expect(kim.locator("#acts")).toContainText(/Failed By kim/);

  await kim.goto(`dead?flow=${seeded.many[0]}`);
  await kim.getByRole("link", { name: "Redrive", exact: true }).click();
  await submit(kim, "Redrive 1 dead letter", "the body is repaired");
  await expect(kim.locator("#members")).toContainText(seeded.many[0]);
  await expectAccessible(kim);
  await kim.locator("#members").getByRole("link", { name: "payments/" }).click();
  const vic = await open("vic", kim.url());
  await expect(vic.locator("#state")).toHaveText("Redriven");
  await expect(vic.locator("#acts")).toContainText(/By kim, .*because: the body is repaired/);
  await expectAccessible(vic);
  await vic.getByRole("link", { name: "Open the flow" }).click();
  await expect(vic.locator("#timeline")).toContainText("Redriven by kim");
  await expect(vic.locator("#timeline .attempt")).toHaveCount(11);
  await expectAccessible(vic);
  await vic.locator("#redrives").getByRole("link", { name: "payments/" }).click();
  await expect(vic).toHaveURL(kim.url());

  await vic.goBack();
  const { pid } = dev.services.payments[0];
  process.kill(pid, "SIGSTOP");
  try {
    await expect(vic.locator("#redrives")).toContainText(/because: the body is repaired[^]*No answer from payments/);
    await Promise.all([vic.waitForEvent("download"), vic.getByRole("link", { name: "Download capture" }).click()]);
    await expect(vic.locator("#capture")).toContainText(/incomplete[^]*payments/);
    await expectAccessible(vic);
  } finally {
    process.kill(pid, "SIGCONT");
  }
});

/** Declares another subscriber, as the deployment of a new build would. */
async function declareAudit() {
  const file = "events/catalogue/inventory.json";
  const catalogue = JSON.parse(readFileSync(file, "utf8"));
  catalogue.reactions.push({ subscriber: "audit-decline", on: "payments.payment_declined", majors: [1], emits: [] });
  writeFileSync(file, JSON.stringify(catalogue));
  await meshctl("streams", "apply");
}

/** The templates whose pages have shown the right badge. */
const checked = new Set();

/** @param {Page} page @param {"Live" | "Snapshot"} badge */
async function expectBadge(page, badge) {
  await expect(freshness(page)).toHaveText(badge);
  checked.add(await page.locator("#content").getAttribute("data-page"));
}

/**
 * Opens pages, makes a change, and waits until each page has got or lost its text.
 * @param {{ address: string, text: string, isLost?: boolean }[]} watched
 * @param {() => Promise<unknown>} change
 */
async function expectLive(watched, change) {
  /** @param {Page} page @param {string} text @param {boolean} isThere */
  const expectText = (page, text, isThere) => {
    const content = expect(page.locator("#content"), page.url());
    return (isThere ? content : content.not).toContainText(text);
  };
  const pages = [];
  for (const { address, text, isLost = false } of watched) {
    const page = await open("sam", address);
    await expectBadge(page, "Live");
    await expectText(page, text, isLost);
    pages.push(page);
  }
  await change();
  for (const [index, { text, isLost }] of watched.entries()) {
    await expectText(pages[index], text, !isLost);
    await pages[index].context().close();
  }
}

test('every page that says "Live" is live, and "Redrive all" takes all', async () => {
  test.slow();
  const kim = await open("kim", "dead?service=payments");
  const group = kim.locator(".group", { hasText: "refund-failed-order" });
  const letter = await group.getByRole("link", { name: "payments/" }).first().innerText();
  await group.getByRole("link", { name: "Redrive all" }).click();
  await expect(kim.locator("h1")).toHaveText("Redrive 215 dead letters");
  await expectBadge(kim, "Snapshot");
  await expectAccessible(kim);
  const ofDeadLetters = [
    { address: "dead?subscriber=refund-failed-order", text: "No dead letters" },
    { address: `dead/${letter}`, text: "Redriven" },
    { address: `flows/${seeded.many[1]}`, text: "all at once" },
    { address: `search?q=${seeded.many[1]}`, text: "Dead letter", isLost: true },
  ];
  await expectLive(ofDeadLetters, async () => {
    await submit(kim, "Redrive 215 dead letters", "all at once");
    await expect(kim.locator("#progress")).toContainText("215 Redriven", { timeout: 180_000 });
    await expectBadge(kim, "Live");
  });

  const api = `${proxy.url}api/v1`;
  const { sequence } = await (await kim.request.get(`${api}/status`)).json();
  const ofPauses = [
    { address: "./", text: "reserve-stock is paused" },
    { address: "services", text: "reserve-stock is paused" },
    { address: SUBSCRIBER, text: "for the test" },
    { address: "flows?cause=paused", text: "Paused at inventory" },
    { address: "acts?cause=paused", text: "Act on 1 flow" },
    { address: "flows/nobody-knows-this", text: `sequence ${sequence.toLocaleString("en")};`, isLost: true },
  ];
  await expectLive(ofPauses, async () => {
    await meshctl("subscribers", "pause", "inventory", "reserve-stock", "--because", "for the test");
    await project.start();
  });

  const act = { flow: seeded.hostile, action: "fire", event: "orders.order_cancelled" };
  const preview = await (await kim.request.post(`${api}/acts`, { data: act })).json();
  const others = [
    { address: `acts/${preview.id}`, text: "Confirmed by" },
    { address: "events", text: "inventory, orders" },
    { address: "events/payments.payment_declined", text: "inventory/audit-decline" },
    { address: "graph", text: "audit-decline" },
  ];
  await expectLive(others, async () => {
    await kim.request.post(`${api}/acts/${preview.id}`, { data: { reason: "for the test" } });
    await declareAudit();
  });

  await kim.goto(`flows/${seeded.hostile}/acts`);
  await expectBadge(kim, "Snapshot");
  const folder = path.join(__dirname, "../web/templates");
  const pages = readdirSync(folder).filter((name) => readFileSync(path.join(folder, name), "utf8").includes("{% extends"));
  expect([...checked].sort(), "a new page belongs into this test").toEqual(pages.sort());
});
