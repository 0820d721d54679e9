// `cargo xtask system` runs these tests: tests/rig/src/playwright.rs gets the browser and sets the variables.
const { defineConfig } = require("@playwright/test");

module.exports = defineConfig({
  // The tests share one mesh, and one of them stops a service.
  workers: 1,
  maxFailures: 1,
  forbidOnly: true,
  reporter: "list",
  timeout: 300_000,
  expect: { timeout: 60_000 },
  use: { actionTimeout: 60_000, launchOptions: { executablePath: process.env.CHROMIUM } },
});
