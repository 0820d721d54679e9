// Reads libpq's TLS settings as the sidecar does. node-postgres ignores most of the variables, and reads the modes
// differently.

import type { EventEmitter } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import type { Socket } from "node:net";
import { join } from "node:path";
import { unescape } from "node:querystring";
import type { ConnectionOptions } from "node:tls";

import pg from "pg";

/** Each parameter of the URL, and the variable that stands in for it. */
const VARIABLES = new Map([
  ["sslmode", "PGSSLMODE"],
  ["sslrootcert", "PGSSLROOTCERT"],
  ["sslcert", "PGSSLCERT"],
  ["sslkey", "PGSSLKEY"],
  ["channelbinding", "PGCHANNELBINDING"],
  ["requiressl", "PGREQUIRESSL"],
  ["ssl", ""],
]);
const MODES = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];
/** The server's answer if it has no TLS. */
const DECLINED = "N";

export interface Tls {
  /** `prefer` and `require` do not verify the server. `verify` checks its certificate and its name. */
  readonly mode: "disable" | "prefer" | "require" | "verify";
  /** Each is a path, or the text of a PEM file. */
  readonly files: { ca?: string; cert?: string; key?: string };
}

/** Takes the TLS settings out of a URL, and fills them in from the environment. */
export function splitTls(url: string, environment: NodeJS.ProcessEnv): { url: string; tls: Tls } {
  const given = new Map([...VARIABLES].map(([name, variable]) => [name, environment[variable]]));
  const [address = "", query = ""] = url.split(/\?(.*)/s);
  const others = query.split("&").filter((pair) => {
    const [written = "", value = ""] = pair.split(/=(.*)/s).map((part) => unescape(part));
    const name = written === "ssl-ca" ? "sslrootcert" : written.toLowerCase().replace(/[-_]/g, "");
    if (given.has(name)) given.set(name, value);
    return pair !== "" && !given.has(name);
  });
  const setting = (name: string) => given.get(name) || undefined;

  // `no-verify` is node-postgres's word for `require`.
  const asked = setting("sslmode")?.toLowerCase().replace("no-verify", "require") ?? "prefer";
  if (!MODES.includes(asked)) throw new Error(`sslmode or PGSSLMODE must be one of ${MODES.join(", ")}`);
  const isRequired =
    asked === "require" || ["ssl", "requiressl"].some((name) => !/^(false|0|)$/i.test(setting(name) ?? ""));
  const usual = join(environment.HOME ?? "", ".postgresql/root.crt");
  const ca = setting("sslrootcert") ?? (environment.HOME && existsSync(usual) ? usual : undefined);
  const isVerified =
    asked.startsWith("verify") || ca === "system" || setting("channelbinding") === "require" || (isRequired && ca);
  let mode: Tls["mode"] = isRequired ? "require" : "prefer";
  if (asked === "disable" && !isRequired) mode = "disable";
  else if (isVerified) mode = "verify";
  const files = {
    ca: mode === "verify" && ca !== "system" ? ca : undefined,
    cert: setting("sslcert"),
    key: setting("sslkey"),
  };
  return { url: others.length > 0 ? `${address}?${others.join("&")}` : address, tls: { mode, files } };
}

function tlsOptions({ mode, files }: Tls, host: string): ConnectionOptions {
  const read = (source: string | undefined) =>
    source && (source.includes("-----BEGIN") ? source : readFileSync(source, "utf8")).replace(/^\uFEFF/, "");
  const [ca, cert, key] = [files.ca, files.cert, files.key].map(read);
  return { host, ca, cert, key, rejectUnauthorized: mode === "verify", allowPartialTrustChain: true };
}

/** The part of node-postgres's connection that negotiates TLS. */
interface Connection extends EventEmitter {
  ssl: ConnectionOptions;
  readonly stream: Socket;
  attachListeners(stream: Socket): void;
}

/** Goes on without TLS if the server has none, where node-postgres would give up. */
function acceptPlain(connection: Connection): void {
  const { stream } = connection;
  const [upgrade] = stream.listeners("data") as ((answer: Buffer) => void)[];
  stream.removeAllListeners("data").once("data", (answer: Buffer) => {
    if (answer.toString() !== DECLINED) return upgrade?.(answer);
    connection.attachListeners(stream);
    connection.emit("sslconnect");
  });
}

/** A client that reads the files for each connection, so that certificates can be replaced without a restart. */
export function clientWith(tls: Tls): typeof pg.Client {
  return class Client extends pg.Client {
    constructor(config?: string | pg.ClientConfig) {
      super(config);
      const connection = (this as { connection?: unknown }).connection as Connection | undefined;
      // This runs before the client's own listener, which asks the server for TLS.
      connection?.once("connect", () => {
        if (tls.mode === "prefer" || this.host.startsWith("/")) acceptPlain(connection);
        try {
          connection.ssl = tlsOptions(tls, this.host);
        } catch (error) {
          connection.emit("error", error);
          connection.stream.destroy();
        }
      });
    }
  };
}
