// What a specification says of its tasks.

/** @import { Document, Template } from "./types.js" */

const COMMON = ["cpus", "memory", "disk"];

/**
 * Reads the template that a normalised specification is. Fields that came later are left alone.
 * @param {Document} whole
 * @returns {Template}
 */
export function templateOf({ ports = [], volumes = [], resources = {}, placement = {} }) {
  /** @type {number[]} */
  const numbers = [];
  for (const { port } of ports) if (port !== undefined) numbers.push(port);
  numbers.sort((one, other) => one - other);

  let shape = `${resources.cpus ?? "?"} cpus and ${resources.memory ?? "?"}`;
  for (const name of Object.keys(resources).sort()) {
    if (!COMMON.includes(name)) shape += `, ${resources[name]} ${name}`;
  }
  if (numbers.length > 0) shape += ` with port${numbers.length > 1 ? "s" : ""} `;
  shape += numbers.join(", ");
  if (placement.constraints?.length > 0) shape += " where its constraints hold";
  if (volumes.length > 0) shape += " with its volumes";
  return {
    placement: placement.strategy === "pack" ? "pack" : "spread",
    hasVolumes: volumes.length > 0,
    hasFixedPort: numbers.length > 0,
    shape,
  };
}
