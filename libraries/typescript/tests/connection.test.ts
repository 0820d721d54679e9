import assert from "node:assert/strict";
import { test } from "node:test";

import { splitTls } from "../src/adapters/tls.ts";
import { endsTransaction } from "../src/connection/endings.ts";
import { allowPatience, limit } from "../src/deadline.ts";
import { serverError } from "../src/failure.ts";

await test("a URL and libpq's variables give the TLS mode that they give the sidecar", () => {
  const chart = { PGSSLMODE: "verify-ca", PGSSLROOTCERT: "ca.crt", PGSSLCERT: "tls.crt", PGSSLKEY: "tls.key" };
  const cases: [string, NodeJS.ProcessEnv, string, string?][] = [
    ["", {}, "prefer"],
    ["?sslmode=allow&sslrootcert=a.crt", {}, "prefer"],
    ["", { PGSSLMODE: "require" }, "require"],
    ["?sslMode=require", {}, "require"],
    ["?ssl=true", {}, "require"],
    ["?sslmode=disable", chart, "disable"],
    ["", chart, "verify", "ca.crt"],
    ["?sslmode=require&ssl-ca=a%20b.crt", chart, "verify", "a b.crt"],
    ["?sslrootcert=system", {}, "verify"],
    ["?sslmode=require&channel_binding=require", {}, "verify"],
  ];
  for (const [query, environment, mode, ca] of cases) {
    const { url, tls } = splitTls(`postgres://host/shop${query}`, environment);
    assert.deepEqual([url, tls.mode, tls.files.ca], ["postgres://host/shop", mode, ca], query);
  }
  assert.deepEqual(splitTls("postgres:///shop?host=%2Frun&sslkey=own.key&options=-c%20a=b", chart), {
    url: "postgres:///shop?host=%2Frun&options=-c%20a=b",
    tls: { mode: "verify", files: { ca: "ca.crt", cert: "tls.crt", key: "own.key" } },
  });
  assert.throws(() => splitTls("postgres://host", { PGSSLMODE: "verify_full" }), /must be one of disable, /);
});

await test("a SQLSTATE is found in the errors of Prisma's Rust engine, and not in any error with a code", () => {
  const unknown = 'QueryError(PostgresError { code: "23514", message: "a check", detail: Some("Ada") })';
  const ofPrisma = (error: object) => serverError({ ...error, clientVersion: "6.19.3" });
  assert.deepEqual(ofPrisma({ message: unknown }), { code: "23514", message: "a check" });
  assert.equal(ofPrisma({ code: "P2010", meta: { code: "22023", message: "refused" } })?.code, "22023");
  assert.equal(ofPrisma({ code: "P2002" })?.code, "23505");
  for (const own of [{ code: "23505" }, { code: "P2002" }, { code: "53", severity: "high" }]) {
    assert.equal(serverError(own), undefined);
  }
});

await test("a statement that ends a transaction is told from one that only has such a word", () => {
  const routine = "create function one() returns int begin atomic select case when true then 1 end; end";
  const endings = [
    ...["commit", "END work", "abort;", "rollback", "rollback transaction and chain", "prepare transaction 'a'"],
    ...["select 1; -- now\n commit", "/* a /* b */ */ rollback", `${routine}; end`],
    "create procedure nothing() begin atomic end; commit",
  ];
  const others = [
    ...["rollback to a", "ROLLBACK WORK TO SAVEPOINT a", "prepare transaction as select 1", "select 1 as commit"],
    ...["select '; commit'", "select 1 -- ; commit", "do $$ begin perform 1; end $$", routine],
  ];
  assert.deepEqual([...endings, ...others].filter(endsTransaction), endings);
});

await test("only the test kit lets a variable lengthen the time limits", (t) => {
  process.env.TESTKIT_PATIENT = "1";
  t.after(() => delete process.env.TESTKIT_PATIENT);
  assert.equal(limit(5), 5);
  allowPatience();
  assert.equal(limit(5), 3_600_005);
});
