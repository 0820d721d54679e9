// The routes of operations.

/** A method that writes, and a path whose parameters are whole segments: `"POST /orders/{id}/cancel"`. */
export type Route = `${"POST" | "PUT" | "PATCH" | "DELETE"} /${string}`;

type Parameters<Text> = Text extends `${string}{${infer Name}}${infer Rest}` ? Name | Parameters<Rest> : never;

/** The parameters of a route. */
export type PathOf<Text extends Route> = { [Name in Parameters<Text>]: string };

export interface Pattern {
  readonly method: string;
  readonly segments: readonly { readonly text: string; readonly isParameter: boolean }[];
}

export function parseRoute(route: string): Pattern {
  const [, method, path] = /^(POST|PUT|PATCH|DELETE) (\/|(?:\/(?:[\w.~-]+|\{[A-Za-z_]\w*\}))+)$/.exec(route) ?? [];
  if (!method || !path) {
    const rule =
      'it is POST, PUT, PATCH or DELETE and a path, like "POST /orders/{id}/cancel"; serve a GET from your web framework';
    throw new TypeError(`${JSON.stringify(route)} is no route of an operation: ${rule}`);
  }
  if (path.startsWith("/mesh/")) throw new TypeError(`${route}: the paths below /mesh/ are the sidecar's`);
  const segments = path
    .split("/")
    .map((text) => ({ text: text.replace(/[{}]/g, ""), isParameter: text.startsWith("{") }));
  return { method, segments };
}

/** The path, with each parameter as `spell` writes it. */
export function pathOf({ segments }: Pattern, spell: (name: string) => string): string {
  return segments.map(({ text, isParameter }) => (isParameter ? spell(text) : text)).join("/");
}

/** Finds the route of a request, and its parameters, still percent-encoded. A fixed segment wins over a parameter. */
export function findRoute<Routed extends { pattern: Pattern }>(
  routes: Iterable<Routed>,
  method: string,
  path: string,
): { route: Routed; parameters: Record<string, string> } | undefined {
  const given = path.split("/");
  const matches = ({ pattern }: Routed) =>
    pattern.method === method &&
    pattern.segments.length === given.length &&
    pattern.segments.every(({ text, isParameter }, index) =>
      isParameter ? given[index] !== "" : given[index] === text,
    );
  const rank = ({ pattern }: Routed) => pattern.segments.map(({ isParameter }) => Number(isParameter)).join("");
  const [route] = [...routes].filter(matches).sort((a, b) => rank(a).localeCompare(rank(b)));
  const parameters = route?.pattern.segments.flatMap(({ text, isParameter }, index) =>
    isParameter ? [[text, given[index]]] : [],
  );
  return route && { route, parameters: Object.fromEntries(parameters ?? []) as Record<string, string> };
}
