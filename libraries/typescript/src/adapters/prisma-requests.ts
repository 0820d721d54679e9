// Keeps each request of a Prisma client with the handler that has made it.

import { enteredScope } from "../connection/nesting.ts";
import { currentHandler, poolRefusal, running } from "../running.ts";

interface Request {
  readonly transaction?: { readonly id?: unknown };
}

/** Collects the requests of one tick, and sends them all in the asynchronous context of the first. */
interface Loader {
  readonly options: object;
  request(request: Request): Promise<unknown>;
}

const separated = new WeakSet<Loader>();

/** By its `db`, the id of each transaction whose connection the library cannot reach. */
const unreachable = new WeakMap<object, unknown>();

/** Gives each handler and each joined transaction its own loader, so that no query runs in the context of another. */
export function separateRequests(client: object): void {
  const shared = (client as { _requestHandler?: { dataloader?: Loader } })._requestHandler?.dataloader;
  if (!shared || separated.has(shared)) return;
  separated.add(shared);
  const Loader = shared.constructor as new (options: object) => Loader;
  const loaders = new WeakMap<object, Loader>();
  const send = shared.request.bind(shared);
  shared.request = (request) => {
    const current = running.getStore();
    if (!current) return send(request);
    const handler = currentHandler();
    const id = unreachable.get(handler?.db as object);
    if (handler && !handler.hasEnded && id !== undefined && id !== request.transaction?.id) {
      return Promise.reject(poolRefusal(handler));
    }
    const owner = (handler && enteredScope()) ?? current;
    const loader = loaders.get(owner) ?? new Loader(shared.options);
    loaders.set(owner, loader);
    return loader.request(request);
  };
}

/** Refuses the requests that a handler of the transaction `db` makes outside of it. */
export async function refuseOtherRequests(db: object): Promise<void> {
  type Defer = (run: (transaction: Request["transaction"]) => Promise<unknown>) => PromiseLike<unknown>;
  const id = await (db as { _createPrismaPromise?: Defer })._createPrismaPromise?.(async (own) => own?.id);
  if (id !== undefined) unreachable.set(db, id);
}
