// Lets several copies of the library work together in one process.
//
// pnpm installs a package once for each combination of its peers. So in a workspace, the errors, replies and adapters of
// a shared package may come from another copy than the service.

/** Raise this when the shape of a value in `processWide` changes, so that builds which disagree stay apart. */
const LAYOUT = 3;

/** Gives every copy the value that the first one has passed under this name. */
export function processWide<Value>(name: string, value: Value): Value {
  const values = globalThis as Record<symbol, unknown>;
  const key = Symbol.for(`sagamesh.${LAYOUT}.${name}`);
  values[key] ??= value;
  return values[key] as Value;
}

/** Makes `instanceof` accept the instances of every copy's class. The name is passed because a minifier changes it. */
export function brand(type: { prototype: object }, name: string): void {
  const mark = Symbol.for(`sagamesh.${name}`);
  Object.defineProperty(type.prototype, mark, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown) {
      // A subclass inherits this method, and must not accept the other instances of its parent.
      return this === type ? mark in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}
