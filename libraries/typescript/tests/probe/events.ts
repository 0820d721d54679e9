// The probe's events and flows.

import { z } from "zod";

import { event, personal, type EventOptions, type Flow } from "../../src/index.ts";

function probeEvent<Name extends string, Shape extends z.ZodRawShape>(
  name: Name,
  shape: Shape,
  role: Partial<EventOptions> = {},
) {
  return event(name, z.object({ id: z.string() }).extend(shape), { ...role, key: "id" as never });
}

const [entry, end] = [true, true];

export const WorkRequested = probeEvent("work_requested", { how: z.string() }, { entry });
export const BatchRequested = probeEvent("batch_requested", { how: z.string() }, { entry });
export const WorkDone = probeEvent("work_done", {}, { end });
export const WeighedInKilos = probeEvent("parcel_weighed", { kilos: z.int() }, { entry, end });
export const ParcelWeighed = probeEvent(
  "parcel_weighed",
  { grams: z.int() },
  { entry, end, major: 2, offered: true },
).from(WeighedInKilos, {
  upcast: ({ id, kilos }) => ({ id, grams: kilos * 1000 }),
  downcast: ({ id, grams }) => ({ id, kilos: Math.floor(grams / 1000) }),
});
export const OrderPlaced = probeEvent("order_placed", { phone: personal(z.string()), wait_ms: z.int() }, { entry });
export const PartDone = probeEvent("part_done", { part: z.string() });
export const OrderExpired = probeEvent("order_expired", {}, { offered: true });
export const OrderCompleted = probeEvent("order_completed", {}, { end });
export const OrderCancelled = probeEvent("order_cancelled", {}, { end });
export const PartUndone = probeEvent("part_undone", { part: z.string() });
export const SeatHeld = probeEvent("seat_held", {}, { entry });
export const HoldExpired = probeEvent("hold_expired", {});
export const HoldConfirmed = probeEvent("hold_confirmed", {}, { end });
export const HoldReleased = probeEvent("hold_released", {}, { end });
export const ClockTicked = probeEvent("clock_ticked", {}, { entry, end });

export const flows: Flow[] = [
  { name: "work", entry: WorkRequested, ends: [WorkDone], steps: [{ after: WorkRequested, expect: [WorkDone] }] },
  { name: "batch", entry: BatchRequested, ends: [WorkDone], steps: [{ after: BatchRequested, expect: [WorkDone] }] },
  { name: "parcel", entry: ParcelWeighed, ends: [ParcelWeighed] },
  {
    name: "order",
    entry: OrderPlaced,
    ends: [OrderCompleted, OrderCancelled],
    steps: [
      { after: OrderPlaced, expect: [OrderCompleted, OrderCancelled] },
      { after: PartDone, given: OrderCancelled, expect: [PartUndone] },
    ],
  },
  {
    name: "hold",
    entry: SeatHeld,
    ends: [HoldConfirmed, HoldReleased],
    steps: [{ after: SeatHeld, expect: [HoldConfirmed, HoldReleased] }],
  },
];
