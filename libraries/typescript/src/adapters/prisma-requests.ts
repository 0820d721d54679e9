// Keeps each request of a Prisma client with the handler that has made it.

import { REMEDY } from "../connection/guests.ts";
import { running, type Running } from "../running.ts";
import { mayWrite } from "../sql.ts";

interface Request {
  readonly transaction?: { readonly id?: unknown };
  readonly protocolQuery: { readonly action: string; readonly query: { readonly arguments?: { query?: unknown } } };
}

/** Collects the requests of one tick, and sends them all in the asynchronous context of the first. */
interface Loader {
  readonly options: object;
  request(request: Request): Promise<unknown>;
}

const separated = new WeakSet<Loader>();

/** By its `db`, the id of each transaction whose connection the library cannot reach. */
const unreachable = new WeakMap<object, unknown>();

/** Gives each handler a loader of its own. Otherwise a query could join the transaction of a stranger. */
export function separateRequests(client: object): void {
  const shared = (client as { _requestHandler?: { dataloader?: Loader } })._requestHandler?.dataloader;
  if (!shared || separated.has(shared)) return;
  separated.add(shared);
  const Loader = shared.constructor as new (options: object) => Loader;
  const loaders = new WeakMap<Running, Loader>();
  const send = shared.request.bind(shared);
  shared.request = (request) => {
    const handler = running.getStore();
    if (!handler) return send(request);
    if (isStrayWrite(handler, request)) {
      return Promise.reject(new Error(`this Prisma client cannot join the handler's transaction: ${REMEDY}`));
    }
    const loader = loaders.get(handler) ?? new Loader(shared.options);
    loaders.set(handler, loader);
    return loader.request(request);
  };
}

/** Refuses the writes that a handler of the transaction `db` makes outside of it. */
export async function refuseStrayWrites(db: object): Promise<void> {
  type Defer = (run: (transaction: Request["transaction"]) => Promise<unknown>) => PromiseLike<unknown>;
  const id = await (db as { _createPrismaPromise?: Defer })._createPrismaPromise?.(async (own) => own?.id);
  if (id !== undefined) unreachable.set(db, id);
}

function isStrayWrite({ open }: Running, { transaction, protocolQuery: { action, query } }: Request): boolean {
  const id = unreachable.get(open?.db as object);
  if (id === undefined || id === transaction?.id) return false;
  return action.endsWith("Raw") ? mayWrite(String(query.arguments?.query)) : !/^(find|aggregate|groupBy)/.test(action);
}
