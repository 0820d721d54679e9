// Decides whether a request comes from the sidecar.

import { createHmac, timingSafeEqual } from "node:crypto";

import { header, type Request } from "./message.ts";

const TOLERANCE_SECONDS = 300;
/** A proxy or a browser on this machine is a loopback peer too, and sends one of these. */
const RELAYED = ["forwarded", "x-forwarded-for", "x-real-ip", "origin"];

/** The keys of `MESH_WEBHOOK_SECRET`, which holds two while one replaces the other. */
export function secrets(): Buffer[] {
  return (process.env.MESH_WEBHOOK_SECRET?.match(/\S+/g) ?? []).map((secret) => {
    const encoded = /^(?:whsec_)?([A-Za-z0-9+/]{4,}={0,2})$/.exec(secret)?.[1];
    if (!encoded)
      throw new Error("MESH_WEBHOOK_SECRET must be whsec_ and then base64, or several such with spaces between");
    return Buffer.from(encoded, "base64");
  });
}

/** Whether the request comes from this machine, and through no proxy or browser. */
export function isDirect({ socket, headers }: Request["message"]): boolean {
  const isLoopback = /^(::1$|(::ffff:)?127\.)/.test(socket.remoteAddress ?? "");
  return isLoopback && RELAYED.every((name) => headers[name] === undefined);
}

/** Why the request is refused, by the rules of Standard Webhooks, or undefined if it is the sidecar's. */
export function refusal(request: Request, body: Buffer, keys: Buffer[], now: number = Date.now()): string | undefined {
  if (keys.length === 0) {
    if (isDirect(request.message)) return undefined;
    return "without MESH_WEBHOOK_SECRET, only a sidecar on this machine may post here";
  }
  const [id, timestamp, signatures] = ["id", "timestamp", "signature"].map((name) =>
    header(request, `webhook-${name}`),
  );
  if (!id || !timestamp || !signatures)
    return "the request is not signed: give the sidecar this program's MESH_WEBHOOK_SECRET";
  if (!(Math.abs(now / 1000 - Number(timestamp)) <= TOLERANCE_SECONDS)) {
    return "the signature's time is more than five minutes from this machine's clock";
  }
  const given = signatures.split(" ").map((signature) => Buffer.from(signature));
  const isSigned = keys.some((key) => {
    const expected = Buffer.from(
      `v1,${createHmac("sha256", key).update(`${id}.${timestamp}.`).update(body).digest("base64")}`,
    );
    return given.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected));
  });
  return isSigned
    ? undefined
    : "the signature matches no secret of MESH_WEBHOOK_SECRET, or a body parser has changed the bytes";
}
