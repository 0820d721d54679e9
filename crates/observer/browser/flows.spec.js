// An operator's day, in order. Tests with the tag @shop do not depend on the project, so they run on the shop only.
const { expect, expectAccessible, heading, test } = require("./checks");
const { dev, meshctl, project, variable } = require("./mesh");

/** @typedef {import("@playwright/test").Page} Page */

/** Two flows whose first event is a dead letter: one that has been repaired, and one with markup in its key, body and error. */
const seeded = /** @type {{ repaired: string, hostile: string, key: string, markup: string }} */ (JSON.parse(variable("SEEDED")));

/** Uses the keyboard only. @param {Page} page @param {string} text */
async function search(page, text) {
  await page.goto("/");
  await page.keyboard.press("/");
  await page.keyboard.insertText(text);
  await page.keyboard.press("Enter");
}

/** Goes from a flow to the page of its dead letter, as its cause leads there. @param {Page} page @param {string} flow */
async function openDeadLetter(page, flow) {
  await page.goto(`/flows/${flow}`);
  await expect(page.locator("#why")).toContainText(`Dead letter: ${project.reader} has to act`);
  await expect(page.locator("#timeline")).toContainText("dead letter");
  await page.locator(`#why a[href*="service=${project.reader}"]`, { hasText: "Open the dead letter" }).click();
  await page.getByRole("link", { name: `${project.reader}/` }).click();
}

/** @param {Page} page @param {"Redrive" | "Discard"} action @param {string} reason */
async function act(page, action, reason) {
  await page.getByRole("link", { name: new RegExp(`^${action}\\b`) }).click();
  await expect(page.locator("#preview")).toHaveText(/^\s*1\s*selected\s*$/);
  await page.getByLabel("Reason").fill(reason);
  await page.getByRole("button", { name: `${action} 1 dead letter` }).click();
}

test.describe.configure({ mode: "serial" });

let completed = "";

test("a pasted id leads to the flow's timeline, and an event's id to that event", async ({ page }) => {
  completed = await project.start();
  await search(page, ` ${completed} `);
  await expect(page.locator("#state")).toHaveText("Completed");
  await expect(page.locator("#events summary strong")).toContainText(project.events);
  await expect(page.locator("#timeline .names text")).toContainText(project.lanes);
  await expect(page.locator("#sagas h3")).toHaveText(project.sagas);
  await expect(async () => {
    const events = await page.locator("#events details").count();
    expect(await page.locator("#timeline .head").count(), "an arrow to each event but the first").toBe(events - 1);
  }).toPass();

  const anchor = String(await page.locator("#events details").nth(1).getAttribute("id"));
  await search(page, anchor.replace("event-", ""));
  await expect(page.locator(`#${anchor} pre`).first()).toBeVisible();
  await expect(page.locator(`#${anchor} dl`)).toContainText(`ce-correlationid${completed}`);
});

test("the downloaded capture replays", async ({ page }, { outputDir }) => {
  await page.goto(`/flows/${completed}`);
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download capture" }).click()]);
  const file = `${outputDir}/${download.suggestedFilename()}`;
  await download.saveAs(file);
  await expect(page.locator("#capture")).toHaveText("The capture is complete.");
  expect(await meshctl("replay", file, "--no-build")).toContain(completed);
});

test("a dead letter is redriven through the preview, and its flow goes on", async ({ page }) => {
  await page.goto("/graph");
  await expect(page.locator(".graph .rate.failing").first()).toContainText("dead");
  await openDeadLetter(page, seeded.repaired);
  await act(page, "Redrive", "the body is repaired");
  await expect(page.locator("#state")).toHaveText("Finished");
  await expect(page.locator("#progress")).toContainText("1 Redriven");
  await expect(page.locator("#progress")).toContainText("the body is repaired");
  await page.goto(`/flows/${seeded.repaired}`);
  await expect(page.locator("#events")).toContainText(project.answer);
  await expect(page.locator("#redrives")).toContainText("the body is repaired");
  const overflow = await page.evaluate(() => {
    const offset = /** @type {HTMLElement} */ (document.querySelector("#events summary .number"));
    const height = offset.clientHeight;
    offset.textContent = "+59 min 59 s";
    return [offset.clientHeight - height, offset.scrollWidth - offset.clientWidth];
  });
  expect(overflow, "a long offset fits its column").toEqual([0, 0]);
});

test("markup in keys, bodies, errors, searches and reasons is shown as text", { tag: "@shop" }, async ({ page }) => {
  /** @param {string} selector @param {string} text */
  const expectText = async (selector, text) => {
    await expect(page.locator(selector).first()).toContainText(text);
    await expect(page.locator("main :is(script, img, b)")).toHaveCount(0);
  };
  await search(page, seeded.key);
  await expectText("h1", seeded.key);
  await page.locator("#events summary").first().click();
  await expectText("#events pre", seeded.markup);
  await expectText("#why", seeded.markup);
  await page.goto("/flows");
  await expectText(`#flow-${seeded.hostile}`, seeded.key);
  await page.goto("/dead");
  await expectText("#content", seeded.key);
  await expectText("#content", seeded.markup);
  await search(page, `">${seeded.markup}`);
  await expectText("#content", `">${seeded.markup}`);
  await expect(page.getByRole("searchbox")).toHaveValue(`">${seeded.markup}`);
  await page.goto(`/flows?${new URLSearchParams({ kind: `">${seeded.markup}` })}`);
  await expectText("select[name=kind]", `">${seeded.markup}`);

  await openDeadLetter(page, seeded.hostile);
  await expectText("#message pre", seeded.markup);
  await act(page, "Redrive", seeded.markup);
  await expect(page.locator("#state")).toHaveText("Finished with failures");
  await expectText("#progress", seeded.markup);
  await expectText("#failures", seeded.markup);
  await expectAccessible(page);
});

test("filters and pages are in the address, and new flows are offered", { tag: "@shop" }, async ({ page }) => {
  await page.goto("/");
  const count = await page.locator("#tile-completed strong").innerText();
  await page.locator("#tile-completed").click();
  const rows = page.locator("tbody tr");
  await expect(rows).toHaveCount(Number(count));
  await page.getByLabel("Has event").selectOption({ label: project.events[1] });
  await page.getByRole("button", { name: "Filter" }).click();
  await expect(page).toHaveURL(/state=completed.*type=\w+\.\w+/);

  const newest = await project.start();
  await expect(page.locator("#offer")).toHaveText("Show 1 new flow");
  await expect(rows.first()).toContainText(completed);
  await page.locator("#offer").click();
  await expect(rows.first()).toContainText(newest);

  await page.goto("/flows?state=completed&limit=1");
  await page.getByRole("link", { name: "Older" }).click();
  await expect(rows).toHaveText([new RegExp(completed)]);
  expect((await page.goto("/flows?cursor=yesterday"))?.status()).toBe(400);
  await expect(page.locator("#content")).toContainText("cursor");
});

test("an event's page has its fields, and says who reads which version", { tag: "@shop" }, async ({ page }) => {
  for (const address of ["/events", "/graph", "/services"]) {
    await page.goto(address);
    await page.getByRole("link", { name: "InventoryFailed" }).first().click();
    await expect(page).toHaveURL("/events/inventory.inventory_failed");
  }
  await expect(page.locator("#publisher dd")).toHaveText(["inventory", "note-order, reserve-stock"]);
  await expect(page.locator("#subscribe")).toContainText("--service YOUR_SERVICE --on inventory.inventory_failed");
  await expect(page.locator("#v2 .readers dd")).toHaveText(["payments/refund-failed-order"]);
  await expect(page.locator("#v1 .readers dd")).toHaveText(["payments/refund-failed-order upcasts it"]);
  await expect(page.locator("#v2").getByRole("row", { name: "order_id key" }).locator("td")).toHaveText(["UUID", "The order that gets nothing.", "payments"]);
  await expect(page.locator("#v1")).toContainText("shortages[].available");
  await expect(page.locator("#v2")).not.toContainText("shortages[].available");

  await page.goto(`/flows/${completed}`);
  await page.locator("#events summary").first().click();
  await page.getByRole("link", { name: "The event's contract" }).first().click();
  await expect(page.getByRole("rowheader", { name: "personal" })).toHaveText(["customer_id personal"]);
  await page.getByRole("link", { name: "Flows with this event" }).click();
  await expect(page.locator(`#flow-${completed}`)).toBeVisible();
  expect((await page.goto("/events/orders.never_declared"))?.status()).toBe(404);
});

test("every page is accessible in both themes and fits 360 px", { tag: "@shop" }, async ({ page }) => {
  const pages = {
    "/": "Overview",
    "/flows": "Flows",
    [`/flows/${seeded.hostile}`]: seeded.key,
    "/flows/nobody-knows-this": "Flow not found",
    "/events": "Events",
    "/events/inventory.inventory_failed.v1": "InventoryFailed",
    "/graph": "Graph",
    "/services": "Services",
    "/nowhere": "Not found",
    "/dead": "Dead letters",
  };
  for (const [address, title] of Object.entries(pages)) {
    await page.goto(address);
    await expect(page.locator("h1")).toHaveText(title);
    await expectAccessible(page);
  }
  await page.getByRole("link", { name: `${project.reader}/` }).click();
  await expect(heading(page, "Attempts")).toBeVisible();
  await expectAccessible(page);
  await page.getByRole("link", { name: "Discard" }).click();
  await expect(heading(page, "Preview")).toBeVisible();
  await expectAccessible(page);
});

// The shop's step is late after 30 s, and at 120 s its order is cancelled. So keep slow checks out of this group.
test.describe("while a service is stopped", () => {
  const { pid } = dev.services[project.worker][0];
  /** @type {Page} It stays open, and is never reloaded, while the other pages are checked. */
  let watched;
  let waiting = "";

  test.beforeAll(async ({ browser }) => {
    watched = await browser.newPage({ baseURL: dev.observer.http_url });
    // `dev` would replace a process that ends.
    process.kill(pid, "SIGSTOP");
    waiting = await project.start();
    await watched.goto(`/flows/${waiting}`);
    await expect(watched.locator("#state")).toHaveText("Running");
    await watched.locator("#events summary").first().click();
  });

  test.afterAll(() => process.kill(pid, "SIGCONT"));

  test("the graph and the services are those of the project", async ({ page }) => {
    await page.goto("/graph");
    for (const event of project.events) await expect(page.locator(".graph").getByRole("link", { name: event, exact: true })).toBeVisible();
    await page.goto("/services");
    await expect(page.locator(`#service-${project.lanes[0]} header .badge`)).toHaveText("Up");
    await expect(page.locator(`#service-${project.worker} header .badge`)).toHaveText("Down");
    await expectAccessible(page);
  });

  test("the flow turns late with its cause, and finishes when the service is back", async ({ page }) => {
    await expect(watched.locator("#state")).toHaveText("Late", { timeout: 120_000 });
    await expect(watched.locator("#why")).toContainText(`Subscriber down: ${project.worker} has to act`);
    await expect(watched.locator("#timeline .owed.late").last()).toContainText("overdue by");
    await page.goto("/");
    await page.getByRole("link", { name: `Subscriber down ${project.worker}` }).click();
    await expect(page.locator(`#flow-${waiting}`)).toContainText("Late");
    await expectAccessible(watched);

    process.kill(pid, "SIGCONT");
    await expect(watched.locator("#state")).toHaveText("Completed");
    await expect(watched.locator("#why, #timeline .owed")).toHaveCount(0);
    // A reload, or an update that replaced the content, would have lost both.
    await expect(watched.locator("#events details").first()).toHaveAttribute("open");
    await expect(watched.locator("#events summary").first()).toBeFocused();
  });
});

test("a discarded dead letter leaves the list", { tag: "@shop" }, async ({ page }) => {
  const list = `/dead?service=${project.worker}&flow=${seeded.hostile}`;
  await page.goto(list);
  await act(page, "Discard", "nobody placed this order");
  await expect(page.locator("#progress")).toContainText("1 Discarded");
  await page.goto(list);
  await expect(heading(page, "No dead letters")).toBeVisible();
});
