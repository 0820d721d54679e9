import assert from "node:assert/strict";
import { test } from "node:test";

import { z } from "zod";

import { decryptReply, deriveReplyKey } from "../src/encryption.ts";
import { event, personal, Problem, Reply, type RequestHead } from "../src/index.ts";
import type { Submission } from "../src/operation.ts";
import { postgresError, recorded, send } from "./harness.ts";

const Order = z.object({ id: z.string(), lines: z.array(z.object({ count: z.int() })).optional() });
const Placed = event("placed", Order, { key: "id" });
const TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
const effect = { do: "publish", type: "shop.placed.v1", revision: 1, key: "k", key_field: "id", data: { id: "k" } };

await test("a request is claimed as it came, and its reply is stored with its effects", async () => {
  const { service, log } = recorded();
  const options = {
    name: "place",
    publishes: [Placed],
    context: ({ path }: { path: { shop?: string } }) => ({ tenant: path.shop }),
  };
  service.operation("PUT /shops/{shop}", Order, options, (tx, order, { shop }) => {
    tx.publish(Placed, order);
    return Reply.created(`/orders/${order.id}`, { shop });
  });
  const response = await send(service, "PUT /shops/a%2Fb?x=1", Buffer.from('\uFEFF{"id": "k", "more": 1}'), {
    "idempotency-key": '"i"',
    traceparent: TRACE,
  });
  assert.deepEqual([response.status, response.headers.location, response.body], [201, "/orders/k", { shop: "a/b" }]);
  const request = {
    path: { shop: "a/b" },
    body: { id: "k", more: 1 },
    context: { tenant: "a/b" },
    idempotency_key: '"i"',
    traceparent: TRACE,
  };
  const { encrypted } = (log[1] as { apply: { reply: { encrypted: string } } }).apply.reply;
  const stored = decryptReply(await deriveReplyKey("place", "i", "x=1", []), encrypted);
  assert.deepEqual(stored, { status: 201, location: "/orders/k", body: { shop: "a/b" } });
  assert.deepEqual(log, [
    { claim_request: { operation: "place", route: "PUT /shops/{shop}", recorded: true, ...request } },
    { apply: { effects: [[effect]], reply: { status: 201, encrypted } } },
    "commit",
  ]);
});

await test("only the option `user` names a caller, and nothing has a secret", async () => {
  const { service, log } = recorded();
  const user = ({ headers }: RequestHead) => headers.login?.toString();
  const Account = z.object({ password: personal(z.string()), card_token: personal(z.string()), code: z.int() });
  service.operation("POST /accounts/{token}", Account, { user, secret: ["code"] }, (_, body, path) => ({
    api_key: `${body.password} ${body.code} ${path.token}`,
  }));
  const account = { password: "hush-1", card_token: "kept", code: 4711004711 };
  const callers: Record<string, string>[] = [
    { authorization: "hush-2" },
    { authorization: "hush-3" },
    { authorization: "hush-2", login: "ada" },
    { authorization: "hush-3", login: "ada" },
  ];
  for (const headers of callers) {
    const response = await send(service, "POST /accounts/hush-4", account, { "idempotency-key": "k", ...headers });
    assert.deepEqual(response.body, { api_key: "hush-1 4711004711 hush-4" });
  }
  const claims = (log as { claim_request?: Submission }[]).flatMap((entry) => entry.claim_request ?? []);
  assert.deepEqual(
    claims.map((claim) => claim.user_id),
    [undefined, undefined, "ada", "ada"],
  );
  assert.deepEqual(claims[0]?.body, { password: "redacted", card_token: "kept", code: "redacted" });
  assert.doesNotMatch(JSON.stringify(log), /hush|4711004711/);
});

await test("a bad request gets a problem that says what and where, and begins no transaction", async () => {
  const { service, log } = recorded();
  service.operation("POST /orders/{number}", Order, { path: z.object({ number: z.coerce.number() }) }, () => 0);
  const cases: [string, unknown, Record<string, string>, number, RegExp][] = [
    ["1", { id: "k", lines: [{ count: 1.5 }] }, {}, 422, /^lines\[0\]\.count: /],
    ["1", undefined, {}, 422, /^body: /],
    ["1", Buffer.from("{"), {}, 400, /not JSON/],
    ["1", Buffer.from([0x22, 0xff, 0x22]), {}, 400, /UTF-8/],
    ["1", { id: "k" }, { "content-type": "text/plain" }, 415, /application\/json/],
    ["1", { id: "k".repeat(262_144) }, {}, 413, /262144 bytes/],
    ["x", { id: "k" }, {}, 400, /the path is invalid: number: /],
    ["%ff", { id: "k" }, {}, 400, /percent-encoded/],
  ];
  for (const [number, body, headers, status, detail] of cases) {
    const response = await send(service, `POST /orders/${number}`, body, headers);
    assert.deepEqual([response.status, response.headers["content-type"]], [status, "application/problem+json"]);
    assert.match(response.body.detail, detail);
  }
  assert.deepEqual(log, []);
});

await test("a value that cannot be a key is the client's mistake", async () => {
  const { service } = recorded();
  service.operation("POST /orders", Order, { publishes: [Placed] }, (tx, order) => tx.publish(Placed, order));
  const { status, body } = await send(service, "POST /orders", { id: "two words" });
  assert.deepEqual([status, body.errors[0].field], [422, "id"]);
});

await test("a problem rolls back, an error's text stays in the log, and a lost race is rerun", async () => {
  const { service, log, errors } = recorded();
  const failures = [Problem.conflict("taken"), new Error("a secret"), postgresError("40P01"), postgresError("40001")];
  service.operation("POST /orders", z.undefined(), {}, () =>
    failures.length > 0 ? Promise.reject(failures.shift()) : undefined,
  );
  const conflict = { type: "urn:mesh:problem:conflict", title: "Conflict", status: 409, detail: "taken" };
  assert.deepEqual((await send(service, "POST /orders", undefined)).body, conflict);
  assert.equal((await send(service, "POST /orders", undefined)).body.detail, "the request failed inside the service");
  assert.equal((await send(service, "POST /orders", undefined)).status, 204);
  assert.deepEqual(
    log.filter((entry) => typeof entry === "string"),
    [...Array(4).fill("rollback"), "commit"],
  );
  assert.match(String(errors), /^Error: a secret$/);
});

await test("a lost commit stays in doubt if the runs that should resolve it fail", async () => {
  const unverified = { replayed: false, reply: { status: 503, body: { type: "urn:mesh:problem:unavailable" } } };
  for (const claim of [() => assert.fail(postgresError("57P01")), () => unverified]) {
    const { service, answers } = recorded();
    answers.commit = () => {
      answers.claim_request = claim;
      assert.fail(new Error("closed"));
    };
    service.operation("POST /orders", z.undefined(), {}, () => undefined);
    const { status, body } = await send(service, "POST /orders", undefined, { "idempotency-key": "k" });
    assert.deepEqual([status, body.type], [503, "urn:mesh:problem:outcome-unknown"]);
  }
});

await test("after a failure of the database, a request has the runs and the response that it has in Rust", async () => {
  const [lost, key] = [new Error("closed"), { "idempotency-key": "k" }];
  const cases: [string, Error, Record<string, string>, number, number, RegExp][] = [
    ["apply", postgresError("23505"), {}, 3, 409, /exists already/],
    ["commit", postgresError("23505"), {}, 3, 409, /exists already/],
    ["apply", postgresError("40001"), {}, 3, 503, /too many requests change/],
    ["apply", postgresError("40P01"), {}, 3, 503, /too many requests change/],
    ["apply", postgresError("55P03"), {}, 1, 503, /too long for a lock/],
    ["apply", postgresError("57014"), {}, 1, 503, /took too long/],
    ["apply", postgresError("57P01"), key, 1, 503, /does not answer/],
    ["apply", postgresError("23514"), {}, 1, 500, /inside the service/],
    ["commit", lost, {}, 1, 503, /may have been done/],
    ["commit", lost, key, 3, 503, /may have been done/],
  ];
  for (const [failing, error, given, expectedRuns, expectedStatus, detail] of cases) {
    const { service, answers } = recorded();
    let runs = 0;
    answers[failing] = () => assert.fail(error);
    service.operation("POST /orders", z.undefined(), {}, () => runs++);
    const { status, headers, body } = await send(service, "POST /orders", undefined, given);
    const retryAfter = expectedStatus === 503 ? "1" : undefined;
    assert.deepEqual([runs, status, headers["retry-after"]], [expectedRuns, expectedStatus, retryAfter], error.message);
    assert.match(body.detail, detail);
  }
});

await test("a stored reply runs no handler, and can wait for the outcome", async () => {
  const { service, log, answers, errors } = recorded();
  answers.claim_request = () => ({ reply: { status: 202, body: "begun", awaiting: "k" }, replayed: true });
  let read: (key: string) => unknown = () => undefined;
  service.operation("POST /orders", z.undefined(), { outcome: async (_, key) => read(key) }, () => assert.fail());
  const wait = async (prefer: string) => {
    const { body, headers } = await send(service, "POST /orders", undefined, { prefer });
    assert.equal(headers["idempotency-replayed"], "true");
    return [body, headers["preference-applied"]];
  };
  assert.deepEqual(await wait("wait=1"), ["begun", undefined]);
  let reads = 0;
  read = (key) => (++reads === 3 ? `ended ${key}` : undefined);
  assert.deepEqual(await wait(""), ["begun", undefined]);
  assert.deepEqual(await wait("wait=99"), ["ended k", "wait=60"]);
  read = () => JSON.parse("");
  assert.deepEqual([await wait("wait=60"), errors.length], [["begun", undefined], 1]);
  read = () => service.registry.stop();
  assert.deepEqual(await wait("wait=60"), ["begun", undefined]);
  assert.ok(!log.includes("commit"));
});

await test("an operation may wait unasked, and answer a failed flow with any status", async () => {
  const { service, answers } = recorded();
  const outcome = async (_: unknown, how: string) => {
    if (how === "problem") throw Problem.conflict("sold out");
    return Reply.json(402, { error: "declined" });
  };
  service.operation("POST /checkout", z.object({ note: z.string().optional() }), { outcome, wait: "30s" }, () => {});
  for (const [how, expected] of [
    ["problem", [409, "application/problem+json", "sold out"]],
    ["reply", [402, "application/json", "declined"]],
  ] as const) {
    answers.claim_request = () => ({ reply: { status: 202, awaiting: how }, replayed: true });
    // The body is left out, because its only field is optional.
    const { status, headers, body } = await send(service, "POST /checkout", undefined);
    assert.deepEqual([status, headers["content-type"], body.detail ?? body.error], expected);
    assert.equal(headers["preference-applied"], undefined);
  }
});

await test("a fixed segment wins over a parameter, whichever is declared first", async () => {
  const { service } = recorded();
  for (const route of ["POST /orders/{id}", "POST /orders/all"] as const)
    service.operation(route, z.undefined(), {}, () => route);
  assert.equal((await send(service, "POST /orders/all", undefined)).body, "POST /orders/all");
  assert.equal((await send(service, "POST /orders/7", undefined)).body, "POST /orders/{id}");
  await assert.rejects(send(service, "POST /orders/", undefined), /no route/);
});

await test("a publisher adds its events to the application's transaction", async () => {
  const { service, log } = recorded();
  await service.publisher("import", [Placed]).within("db", (tx) => tx.publish(Placed, { id: "k" }), { tenant: "acme" });
  assert.deepEqual(log, [
    { claim_request: { operation: "import", recorded: false, context: { tenant: "acme" } } },
    { apply: { effects: [[effect]] } },
  ]);
});
