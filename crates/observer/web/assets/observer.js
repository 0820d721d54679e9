// Keeps a server-rendered page up to date. Every page works without this script; it then needs a reload.
//
// The page's HTML is fetched again as a clock ticks, and "Live" is shown only while that succeeds. `data-refresh` on #content is
// `change` if a change of the flows cannot wait for the clock, and `never` for a snapshot. `data-source` names another address to fetch.
"use strict";

/** @typedef {{ state: string, behind: number, error: string | null }} Status */

const CLOCK_MS = 2000;
const PAUSE_BETWEEN_FETCHES_MS = 250;
/** The server sends its status every second, so a longer silence is a dead connection. */
const SILENCE_MS = 6000;
/** A page that was fetched longer ago is not called live. */
const CURRENT_MS = 10000;
const RETRY_MAX_MS = 5000;
const FETCH_TIMEOUT_MS = 15000;
const CAPTURE_TIMEOUT_MS = 300000;

/** @param {string} selector @param {ParentNode} within */
const all = (selector, within = document) => /** @type {HTMLElement[]} */ ([...within.querySelectorAll(selector)]);
const content = () => /** @type {HTMLElement} */ (document.getElementById("content"));
const isSnapshot = () => content().dataset.refresh === "never";

/**
 * Makes `old` equal to `fresh` with few changes, so that focus, selection, scroll positions and open details survive.
 * @param {Element} old
 * @param {Element} fresh
 */
function patch(old, fresh) {
  // A field keeps what is typed into it whatever its attributes become, but a choice would change with its options.
  if (old.matches("select, [data-scripted]") || old.isEqualNode(fresh)) return;
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  patchChildren(old, fresh);
}

/**
 * Elements are paired by tag and id, and text is fitted in around them: an element that is moved loses the focus.
 * @param {Element} old
 * @param {Element} fresh
 */
function patchChildren(old, fresh) {
  const spare = [...old.children];
  /** @type {Map<Node, Element>} */
  const kept = new Map();
  for (const wanted of fresh.children) {
    const index = spare.findIndex((element) => element.tagName === wanted.tagName && element.id === wanted.id);
    if (index >= 0) kept.set(wanted, spare.splice(index, 1)[0]);
  }
  spare.forEach((element) => element.remove());
  let index = 0;
  for (const wanted of [...fresh.childNodes]) {
    const element = kept.get(wanted);
    while (element && old.childNodes[index] instanceof Text) old.childNodes[index].remove();
    const present = old.childNodes[index++] ?? null;
    if (wanted instanceof Text && present instanceof Text) {
      if (present.data !== wanted.data) present.data = wanted.data;
    } else if (present !== element) {
      old.insertBefore(element ?? wanted, present);
    }
    if (element && wanted instanceof Element) patch(element, wanted);
  }
  while (old.childNodes[index]) old.childNodes[index].remove();
}

let fetching = false;
let outdated = false;
/** When the last fetch began, and when the last successful one did. */
let askedAt = Date.now();
let currentAt = askedAt;
/** The observer's last reported state, or `reconnecting`. */
let state = "";

/** Fetches the page again. Calls during a fetch lead to one more after it. */
async function refresh() {
  outdated = true;
  if (fetching) return;
  fetching = true;
  while (outdated && !isSnapshot()) {
    outdated = false;
    askedAt = Date.now();
    currentAt = (await fetchContent().catch(() => false)) ? askedAt : 0;
    showFreshness();
    await new Promise((resolve) => setTimeout(resolve, PAUSE_BETWEEN_FETCHES_MS));
  }
  fetching = false;
}

/** @returns {Promise<boolean>} Whether the content is now the observer's. */
async function fetchContent() {
  const response = await fetch(content().dataset.source || location.href, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  // A proxy's error or login page must not replace the last known state.
  const fresh = page.querySelector("#content[data-page]");
  if (!fresh) return false;
  if (response.redirected) {
    location.replace(response.url);
  } else {
    patch(content(), fresh);
    document.title = page.title;
  }
  return true;
}

/** Each value has its own badge in the page, and some have a notice. */
function freshness() {
  if (isSnapshot()) return state === "live" ? "snapshot" : state;
  const isCurrent = Date.now() - currentAt < CURRENT_MS;
  return isCurrent || state !== "live" ? state : "reconnecting";
}

function showFreshness() {
  const shown = freshness();
  for (const element of all("[data-when]")) element.hidden = element.dataset.when !== shown;
}

/** @param {Status} status */
function showStatus(status) {
  state = status.state;
  showFreshness();
  for (const element of all("[data-behind]")) element.textContent = status.behind.toLocaleString("en");
  for (const element of all("[data-error]")) element.textContent = status.error;
}

/** @type {EventSource | undefined} */
let source;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;
let failures = 0;

/** A hidden tab holds no connection: a browser has only six for each host. */
function connect() {
  source?.close();
  clearTimeout(timer);
  showFreshness();
  if (document.hidden) return;
  const flow = content().dataset.flow;
  const live = `${document.documentElement.dataset.root ?? ""}/api/v1/live`;
  source = new EventSource(flow ? `${live}?flow=${flow}` : live);
  source.addEventListener("error", reconnect);
  for (const type of ["status", "change"]) {
    source.addEventListener(type, (event) => {
      failures = 0;
      clearTimeout(timer);
      timer = setTimeout(reconnect, SILENCE_MS);
      showStatus(JSON.parse(event.data));
      const isUrgent = type === "change" && content().dataset.refresh === "change";
      if (isUrgent || Date.now() - askedAt > CLOCK_MS - 200) void refresh();
    });
  }
  timer = setTimeout(reconnect, SILENCE_MS);
}

/** EventSource itself gives up for good after any status but 200, such as a proxy's 502. */
function reconnect() {
  source?.close();
  clearTimeout(timer);
  state = "reconnecting";
  showFreshness();
  timer = setTimeout(connect, Math.min(RETRY_MAX_MS, 500 * 2 ** failures++) * (0.5 + Math.random() / 2));
}

/** @param {string} tone @param {string} text */
function showCapture(tone, text) {
  for (const notice of all("#capture")) {
    notice.className = `notice ${tone}`;
    notice.textContent = text;
    notice.hidden = false;
  }
}

/**
 * Downloads a capture, and says what it lacks or why there is none. The browser's own download would show neither.
 * @param {MouseEvent} event
 */
async function downloadCapture(event) {
  const link = event.target instanceof Element ? event.target.closest("a[data-capture]") : null;
  if (!(link instanceof HTMLAnchorElement)) return;
  event.preventDefault();
  showCapture("running", "Capturing the flow…");
  try {
    const response = await fetch(link.href, { signal: AbortSignal.timeout(CAPTURE_TIMEOUT_MS) });
    if (!response.ok) throw new Error((await response.json().catch(() => ({}))).detail ?? `the answer is ${response.status}`);
    const file = await response.blob();
    /** @type {{ gaps: { detail: string }[] }} The first line is the file's header. */
    const { gaps } = JSON.parse((await file.text()).split("\n", 1)[0]);
    const saving = document.createElement("a");
    saving.href = URL.createObjectURL(file);
    saving.download = `flow-${content().dataset.flow}.jsonl`;
    saving.click();
    if (gaps.length === 0) showCapture("good", "The capture is complete.");
    else showCapture("warning", ["The capture is incomplete, so its replay may differ:", ...gaps.map((gap) => gap.detail)].join("\n"));
  } catch (error) {
    showCapture("bad", `There is no capture: ${error instanceof Error ? error.message : String(error)}`);
  }
}

/** @param {string} [chosen] The theme to remember; without one, the remembered one is applied. */
function applyTheme(chosen) {
  let theme = chosen;
  try {
    if (chosen) localStorage.setItem("theme", chosen);
    theme ??= localStorage.getItem("theme") ?? undefined;
  } catch {
    // Where storage is forbidden, the choice lasts for this page.
  }
  if (theme) document.documentElement.dataset.theme = theme;
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  applyTheme((document.documentElement.dataset.theme ?? system) === "dark" ? "light" : "dark");
}

function openLinkedEvent() {
  const linked = document.getElementById(location.hash.slice(1));
  if (!(linked instanceof HTMLDetailsElement)) return;
  linked.open = true;
  // It may be one of several like events, which are folded.
  linked.parentElement?.closest("details")?.setAttribute("open", "");
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const isTyping = event.target instanceof Element && event.target.matches("input, select, textarea");
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  document.getElementById("q")?.focus();
}

// Before the first paint, which is why the script is not deferred.
applyTheme();

document.addEventListener("DOMContentLoaded", () => {
  for (const button of all("#theme")) {
    button.hidden = false;
    button.addEventListener("click", switchTheme);
  }
  state = document.body.dataset.state ?? "";
  document.addEventListener("click", downloadCapture);
  document.addEventListener("keydown", focusSearch);
  document.addEventListener("visibilitychange", connect);
  addEventListener("hashchange", openLinkedEvent);
  openLinkedEvent();
  connect();
});
