// An operator repairs flows of the service `desk`: "third" and "fifth" rest, and "fourth" is next in line after "third".
const { expect, expectAccessible, heading, test } = require("./checks");
const { variable } = require("./mesh");

/** @typedef {import("@playwright/test").Page} Page */

const MARKUP = "<b>INC-7</b>";

test.use({ httpCredentials: { username: "", password: variable("TOKEN") } });
test.describe.configure({ mode: "serial" });

/** @param {Page} page @param {string} acts */
async function confirm(page, acts) {
  await expect(heading(page, "Preview")).toBeVisible();
  await page.getByLabel("Reason").fill(MARKUP);
  await page.getByRole("button", { name: `Apply ${acts}` }).click();
  await expect(page.locator("#state")).toHaveText("Finished");
}

test("a state is corrected and an event published from a flow's page, which shows both and the flow that follows", async ({ page }) => {
  await page.goto("/flows/third");
  await expect(page.locator("#why")).toContainText("POST /pay of desk");
  await page.getByRole("link", { name: "Act on this flow" }).click();
  await expectAccessible(page);
  await page.getByLabel("Set, one").fill("seats=4\n");
  await page.getByRole("button", { name: "Preview the correction" }).click();
  await expect(page.locator("#acts pre")).toContainText(['"seats": 1', '"seats": 4']);
  await expectAccessible(page);
  await confirm(page, "1 act");

  await page.goto("/flows/third/acts");
  await page.getByLabel("Other fields").fill('{"note": "asked"}');
  await page.getByRole("button", { name: "Preview publishing it" }).click();
  await confirm(page, "1 act");
  await page.getByRole("link", { name: "Back to the flow" }).click();
  await expect(page.locator("#state")).toHaveText("Cancelled");
  await expect(page.locator("#acts li")).toContainText(["corrected the saga order", "published CancellationRequested"]);
  await expect(page.locator("#acts")).toContainText(`because: ${MARKUP}`);
  await expect(page.locator("#links")).toContainText("fourth");
  await expectAccessible(page);
  await page.locator("#links").getByRole("link", { name: "fourth" }).click();
  await expect(page.locator("#links")).toContainText("Started by held third");
});

test("the flows of a list's filter are acted on at once", async ({ page }) => {
  await page.goto("/");
  await page.locator("#waiting").getByRole("link", { name: "Outside request desk 2 flows" }).click();
  await page.getByRole("link", { name: "Act on these flows" }).click();
  await expect(page.locator("h1")).toHaveText("Act on 2 flows");
  await page.getByRole("button", { name: "Preview cancelling it" }).click();
  await expect(page.locator("#acts a")).toHaveText(["fourth", "fifth"]);
  await confirm(page, "2 acts");
  await expect(page.locator("#progress")).toContainText("2 Applied");
  await page.locator("#acts a").last().click();
  await expect(page.locator("#acts")).toContainText("cancelled the scheduled Expired");
  await expect(page.locator("#why")).not.toContainText("Expired");
});
