// Turns a request to one of the application's own routes into the record from which a replay sends it again.

import { isObject } from "../json.ts";
import { isSecret, redact, REDACTED } from "../secrets.ts";

export const BODY_BYTES_MAX: number = 256 * 1024;

const FORM = "application/x-www-form-urlencoded";
const MULTIPART = "multipart/form-data";

export interface PublisherOptions {
  /** The route in which it publishes, such as `"POST /webhook"`. Tools name it when a flow waits for such a request. */
  route?: string;
  /**
   * Stores the request in which it publishes, for captures. The route needs the middleware `recordRequests`.
   *
   * A request is recorded with the first `within` block of a recorded publisher that publishes in it. In a replay, the
   * events of its other blocks come from the capture. If the event's key is a number that the client did not send, the
   * sandbox first advances its sequences, so that a new row gets that serial id again. The library accepts such a rerun
   * only in a sandbox, and only straight from loopback.
   *
   * `personal` and `secret` name fields of the body and the query, and parameters of the path. A secret is stored as
   * `redacted`.
   */
  recorded?: boolean;
  /** The fields of the request that get pseudonyms in a capture, besides those that an event marks as personal. */
  personal?: readonly string[];
  /** The fields whose values are never stored, besides those that are named like a password or a token. */
  secret?: readonly string[];
}

/** The parts of a request that a record holds. Headers are not among them. */
export interface Received {
  readonly method: string;
  readonly url: string;
  /** The parameters that the router has found in the path. */
  readonly parameters: unknown;
  readonly contentType: string;
  readonly body: Buffer;
  readonly caller: string | undefined;
}

/** The record as JSON. It is undefined for a request that cannot be sent again, such as an upload. */
export async function encodeRecord(received: Received, options: PublisherOptions): Promise<string | undefined> {
  const [, path = "", query = ""] = /^\/([^?]*)\??(.*)$/s.exec(received.url) ?? [];
  const parameters = isObject(received.parameters) ? received.parameters : {};
  const secrets = Object.entries(parameters).flatMap(([name, value]) => (isSecret(options, name) ? value : []));
  // A value with a slash is either one escaped segment or several.
  const hidden = secrets.map(String).flatMap((value) => [value, ...value.split("/")]);
  const mediaType = received.contentType.replace(/;.*/s, "").trim().toLowerCase();
  try {
    const segments = path.split("/").map(decodeURIComponent);
    const record = {
      "mesh.method": received.method,
      "mesh.segments": segments.map((segment) => (segment && hidden.includes(segment) ? REDACTED : segment)),
      "mesh.path": parameters,
      "mesh.query": fields(new URLSearchParams(query)),
      "mesh.caller": received.caller,
      ...(received.body.length > 0 && { "mesh.media_type": mediaType, "mesh.body": await decode(mediaType, received) }),
    };
    return redact(options, record).json;
  } catch {
    // The route has accepted the request, so its record must not fail it.
    return undefined;
  }
}

async function decode(mediaType: string, { contentType, body }: Received): Promise<unknown> {
  const text = new TextDecoder("utf-8", { fatal: true }).decode(body);
  if (/^application\/(.+\+)?json$/.test(mediaType)) return JSON.parse(text);
  if (mediaType !== FORM && mediaType !== MULTIPART) throw new TypeError("the body is neither JSON nor a form");
  return fields(await new Response(text, { headers: { "content-type": contentType } }).formData());
}

/** The values of a query or of a form by name, with a list for a name that is repeated. */
function fields(pairs: Iterable<[string, string | { size: number }]>): Record<string, string | string[]> {
  const all = new Map<string, string[]>();
  for (const [name, value] of pairs) {
    if (typeof value !== "string") {
      // A browser also sends a file input that was left empty.
      if (value.size > 0) throw new TypeError("a capture cannot hold a file");
    } else if (all.has(name)) all.get(name)?.push(value);
    else all.set(name, [value]);
  }
  return Object.fromEntries([...all].map(([name, values]) => [name, values.length > 1 ? values : values.join()]));
}
