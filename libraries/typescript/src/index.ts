// The library. Adapters, mounts and the test kit are modules of their own, so that their packages are optional.

export type { Database } from "./database.ts";
export type { Duration } from "./duration.ts";
export type { Context, Effects, Envelope, Publishing, RequestTx, Tx } from "./effects.ts";
export { Reject, RetryAfter } from "./errors.ts";
export {
  event,
  type AnyEvent,
  type Data,
  type EventOptions,
  type EventType,
  type Input,
  type Sample,
} from "./event.ts";
export type { Flow, FlowStep } from "./flow.ts";
export { caller, type Caller } from "./http/incoming.ts";
export type { PublisherOptions } from "./http/record.ts";
export { join, type Decision, type Join } from "./join.ts";
export type { FieldError } from "./json.ts";
export { isMain, type Address } from "./main.ts";
export type { OperationOptions, RequestHead } from "./operation.ts";
export type { Publisher } from "./publisher.ts";
export type { Redoable } from "./redo.ts";
export type { ServiceOptions, TableOptions } from "./registry.ts";
export { Problem, Reply } from "./reply.ts";
export { outsideTransaction } from "./running.ts";
export type { Saga, StepOptions } from "./saga.ts";
export { personal } from "./schema.ts";
export { service, type CronOptions, type Service } from "./service.ts";
export type { SagaOptions } from "./state.ts";
export type { StepEffects } from "./step.ts";
export type { Call, CallOptions, Delivery, GaveUp, GiveUpOptions, JoinOptions, SubscriberOptions } from "./subscriber.ts";
