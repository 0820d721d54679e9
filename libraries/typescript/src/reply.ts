// An operation's responses: replies, which are stored with their idempotency key, and problems, which roll back.

import { STATUS_CODES, validateHeaderValue } from "node:http";

import { brand } from "./copies.ts";
import { toExactJson, type FieldError } from "./json.ts";

/** A response as the protocol has it. */
export interface ReplyData {
  readonly status: number;
  readonly body?: unknown;
  readonly location?: string;
  readonly awaiting?: string;
  readonly retry_after?: number;
}

/** The response to a request that commits. An operation may also return a plain value for 200, or nothing for 204. */
export class Reply {
  readonly data: ReplyData;

  private constructor(data: ReplyData) {
    this.data = data;
  }

  /** 200. */
  static ok(body: unknown): Reply {
    return new Reply({ status: 200, body });
  }

  /** 201, with the header `Location`. */
  static created(location: string, body?: unknown): Reply {
    // After the commit it would be too late to refuse it.
    validateHeaderValue("location", location);
    return new Reply({ status: 201, body, location });
  }

  /** 202: the flow has begun. */
  static accepted(body?: unknown): Reply {
    return new Reply({ status: 202, body });
  }

  /** Any status. Unlike a `Problem`, a reply with an error status commits the transaction. */
  static json(status: number, body?: unknown): Reply {
    if (!Number.isInteger(status) || status < 200 || status > 599)
      throw new RangeError("a reply has a status from 200 to 599");
    return new Reply({ status, body });
  }

  /** Names the key whose `outcome` a request that waits gets instead. */
  awaiting(key: string | number): Reply {
    return new Reply({ ...this.data, awaiting: String(key) });
  }
}
brand(Reply, "Reply");

/** The protocol's form of a handler's result. It is made before the commit, so that a bad one rolls back. */
export function toReply(result: unknown): ReplyData {
  if (result instanceof Problem) throw result;
  if (result === undefined) return { status: 204 };
  const { data } = result instanceof Reply ? result : Reply.ok(result);
  return { ...data, body: toExactJson(data.body, "the reply") };
}

const KINDS: Record<number, string> = {
  408: "timeout",
  413: "too-large",
  415: "media-type",
  422: "invalid",
  500: "internal",
  503: "unavailable",
};

/** Throw it in an operation to roll back, and to respond with the problem details of RFC 9457. */
export class Problem extends Error {
  override readonly name = "Problem";
  readonly status: number;
  readonly errors: FieldError[];

  constructor(status: number, detail: string, errors: FieldError[] = []) {
    super(detail);
    if (!Number.isInteger(status) || status < 400 || status > 599)
      throw new RangeError("a problem has a status from 400 to 599");
    this.status = status;
    this.errors = errors;
  }

  /** 400. */
  static badRequest(detail: string): Problem {
    return new Problem(400, detail);
  }

  /** 404: the resource does not exist. */
  static notFound(detail: string): Problem {
    return new Problem(404, detail);
  }

  /** 409: the resource's state does not allow the request. */
  static conflict(detail: string): Problem {
    return new Problem(409, detail);
  }

  /** 422: the request is well-formed, but some fields are invalid. */
  static invalid(errors: FieldError[]): Problem {
    const [only] = errors.length === 1 ? errors : [];
    return new Problem(
      422,
      only ? `${only.field}: ${only.detail}` : `${errors.length} fields of the request are invalid`,
      errors,
    );
  }

  /** The body of the response. */
  toJSON(): Record<string, unknown> {
    const { status, message: detail, errors } = this;
    const title = STATUS_CODES[status] ?? "Error";
    const type = `urn:mesh:problem:${KINDS[status] ?? title.toLowerCase().replace(/\W+/g, "-")}`;
    return { type, title, status, detail, ...(errors.length > 0 && { errors }) };
  }
}
brand(Problem, "Problem");
