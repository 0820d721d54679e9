// Continues a trace through OpenTelemetry's API, if the application has installed it.

/** The part of `@opentelemetry/api` in use. Importing its types would make the compiler of every user need it. */
interface Api {
  context: { active(): unknown };
  createTraceState(header?: string): unknown;
  trace: {
    getSpanContext(context: unknown): SpanContext | undefined;
    setSpanContext(context: unknown, span: SpanContext): unknown;
    isSpanContextValid(span: SpanContext): boolean;
    getTracer(name: string): {
      startActiveSpan<Result>(
        name: string,
        options: { kind: number },
        parent: unknown,
        run: (span: Span) => Result,
      ): Result;
    };
  };
}

interface SpanContext {
  traceId: string;
  spanId: string;
  traceFlags: number;
  isRemote?: boolean;
  traceState?: unknown;
}

interface Span {
  spanContext(): SpanContext;
  setStatus(status: { code: number }): void;
  end(): void;
}

/** OpenTelemetry's kinds of spans. A listed delivery that fails runs again alone, and only that run is an error. */
const KINDS = { request: 0, delivery: 4, listed: 4 };
const STATUS_ERROR = 2;

/** It is null if the package is missing, and undefined until that is known. */
let api: Api | null | undefined;
let loading: Promise<unknown> | undefined;

/** A bundler includes the package because its name is a literal, and does without it because of the `try`. */
async function load(): Promise<void> {
  try {
    // eslint-disable-next-line @typescript-eslint/ban-ts-comment
    // @ts-ignore: the package is optional, so a project that compiles this source may lack it.
    api = (await import("@opentelemetry/api")) as Api;
  } catch {
    api = null;
  }
}

/** Runs `work` in a span, and gives it the `traceparent` for the events that it publishes. */
export function traced<Result>(
  kind: keyof typeof KINDS,
  name: string,
  carrier: { traceparent?: unknown; tracestate?: unknown },
  work: (traceparent: string | undefined) => Result | Promise<Result>,
): Result | Promise<Result> {
  if (api === undefined) {
    loading ??= load();
    return loading.then(() => traced(kind, name, carrier, work));
  }
  const [given, traceId, spanId, flags] =
    /^00-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})$/.exec(String(carrier.traceparent)) ?? [];
  if (!api) return work(given);
  const { trace } = api;
  let parent = api.context.active();
  // An instrumented server has begun a span for a request. The events of a batch each have their own trace.
  if (traceId && spanId && flags && (kind !== "request" || !trace.getSpanContext(parent))) {
    const traceState = typeof carrier.tracestate === "string" ? api.createTraceState(carrier.tracestate) : undefined;
    parent = trace.setSpanContext(parent, {
      traceId,
      spanId,
      traceFlags: parseInt(flags, 16),
      traceState,
      isRemote: true,
    });
  }
  return trace.getTracer("sagamesh").startActiveSpan(name, { kind: KINDS[kind] }, parent, async (span) => {
    const own = span.spanContext();
    const traceparent = `00-${own.traceId}-${own.spanId}-${own.traceFlags.toString(16).padStart(2, "0")}`;
    try {
      return await work(trace.isSpanContextValid(own) ? traceparent : undefined);
    } catch (error) {
      if (kind !== "listed") span.setStatus({ code: STATUS_ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
}
