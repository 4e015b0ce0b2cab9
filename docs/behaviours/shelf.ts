/// <reference path="twinmesh.d.ts" />
// A shelf's stock. Each exported function answers the call of its name.

export const restock: Twinmesh.Turn<"call"> = ({ call, state }) => {
  if (!Number.isInteger(call.payload?.count)) return { error: { code: "bad-count", message: "count must be an integer" } };
  const stock: number = (state?.stock ?? 0) + call.payload.count;
  return { state: { stock }, reply: { stock } };
};

export const reserve: Twinmesh.Turn<"call"> = ({ call, desired, state }) => {
  const count = call.payload?.count;
  if (!Number.isInteger(count) || count < 1) return { error: { code: "bad-count", message: "count must be a positive integer" } };
  const left = (state?.stock ?? 0) - count;
  if (left < 0) return { error: { code: "sold-out", message: `only ${left + count} left` } };
  return { state: { stock: left }, reply: { price: count * desired.price, left } };
};
