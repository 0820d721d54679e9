// The test kit. It needs no particular test runner.

export { TestBed, type BedOptions, type BedResponse } from "./bed.ts";
export { explore, prepareDatabase } from "./meshctl.ts";
export type { Published } from "./published.ts";
export { SagaTest } from "./saga.ts";
