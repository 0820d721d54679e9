// Keeps a server-rendered page up to date. Every page works without this script; it then needs a reload.
//
// `data-refresh` on #content says when the page's HTML is fetched again: on a `change` of the flows, or as a `clock` ticks.
"use strict";

/** @typedef {{ state: string, behind: number, error: string | null }} Status */

const CLOCK_MS = 2000;
const PAUSE_BETWEEN_FETCHES_MS = 250;
/** The server sends its status every second, so a longer silence is a dead connection. */
const SILENCE_MS = 6000;
const RETRY_MAX_MS = 5000;
const FETCH_TIMEOUT_MS = 15000;

/** @param {string} selector @param {ParentNode} within */
const all = (selector, within = document) => /** @type {HTMLElement[]} */ ([...within.querySelectorAll(selector)]);
const content = () => /** @type {HTMLElement} */ (document.getElementById("content"));
/** @param {string} trigger */
const refreshesOn = (trigger) => (content().dataset.refresh ?? "").split(" ").includes(trigger);

/**
 * Makes `old` equal to `fresh` with few changes, so that focus, selection, scroll positions and open details survive.
 * @param {Element} old
 * @param {Element} fresh
 */
function patch(old, fresh) {
  // What the user is filling in is the user's.
  if (old instanceof HTMLFormElement || old.isEqualNode(fresh)) return;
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

/**
 * Rows of a list are updated where they are. New ones are only offered, so that none moves under the pointer.
 * @param {HTMLElement} fresh The content as it is now.
 * @returns {boolean} Whether the list has other rows now, and was left as it is.
 */
function offerRows(fresh) {
  const shown = new Map(all("[data-offered] > tr").map((row) => [row.id, row]));
  const rows = all("[data-offered] > tr", fresh);
  const added = rows.filter((row) => !shown.has(row.id)).length;
  const differs = shown.size > 0 && (added > 0 || rows.length !== shown.size);
  for (const offer of all("#offer")) {
    const count = `${added}${added === rows.length ? "+" : ""} new ${added === 1 ? "flow" : "flows"}`;
    offer.textContent = added > 0 ? `Show ${count}` : "Update the list";
    offer.hidden = !differs;
  }
  for (const row of differs ? rows : []) {
    const old = shown.get(row.id);
    if (old) patch(old, row);
  }
  return differs;
}

let fetching = false;
let outdated = false;

/** Fetches the page again. Calls during a fetch lead to one more after it. */
async function refresh() {
  outdated = true;
  if (fetching) return;
  fetching = true;
  while (outdated) {
    outdated = false;
    try {
      const response = await fetch(location.href, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) });
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      // A proxy's error page has no #content, and must not replace the last known state.
      const fresh = page.getElementById("content");
      if (fresh && response.redirected) location.replace(response.url);
      else if (fresh && !offerRows(fresh)) {
        patch(content(), fresh);
        document.title = page.title;
      }
    } catch {
      showState("reconnecting");
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE_BETWEEN_FETCHES_MS));
  }
  fetching = false;
}

/** @param {string} state Each has its own badge and notice in the page. */
function showState(state) {
  for (const element of all("[data-when]")) element.hidden = element.dataset.when !== state;
}

/** @param {Status} status */
function showStatus(status) {
  showState(status.state);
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
  if (document.hidden) return;
  const flow = content().dataset.flow;
  let refreshedAt = Date.now();
  const live = `${document.documentElement.dataset.root ?? ""}/api/v1/live`;
  source = new EventSource(flow ? `${live}?flow=${flow}` : live);
  source.addEventListener("error", reconnect);
  for (const type of ["status", "change"]) {
    source.addEventListener(type, (event) => {
      failures = 0;
      clearTimeout(timer);
      timer = setTimeout(reconnect, SILENCE_MS);
      showStatus(JSON.parse(event.data));
      if (type === "change" ? refreshesOn("change") : refreshesOn("clock") && Date.now() - refreshedAt > CLOCK_MS - 200) {
        refreshedAt = Date.now();
        void refresh();
      }
    });
  }
  timer = setTimeout(reconnect, SILENCE_MS);
}

/** EventSource itself gives up for good after any status but 200, such as a proxy's 502. */
function reconnect() {
  source?.close();
  clearTimeout(timer);
  showState("reconnecting");
  timer = setTimeout(connect, Math.min(RETRY_MAX_MS, 500 * 2 ** failures++) * (0.5 + Math.random() / 2));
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
  document.addEventListener("keydown", focusSearch);
  document.addEventListener("visibilitychange", connect);
  addEventListener("hashchange", openLinkedEvent);
  openLinkedEvent();
  connect();
});
