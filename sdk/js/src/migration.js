// Kept values whose form has changed from one version of a scheduler to the next.

import { UserError, settled } from "./errors.js";
import { FORM, prefixOf } from "./kept.js";

/** @import { Context } from "./context.js" */
/** @import { Kind } from "./types.js" */
/** @import { Work } from "./work.js" */

/**
 * Has what is kept of a workload brought to the form of this version.
 * @param {Context} context
 * @param {Kind<any, any>} kind
 * @param {Work<any, any>} work
 */
export function migrate(context, kind, work) {
  const prefix = prefixOf(work.workload.id);
  const found = Number(context.get(prefix + FORM));
  const own = kind.keptForm ?? 0;
  if (found === own) return;
  if (found > own) throw otherForm(found, own);
  if (context.keys(prefix).length > 0) settled("migrate", kind.migrate?.(work, found));
  context.turn.write(prefix + FORM, `${own}`);
}

/**
 * Refuses to read what no turn has migrated yet.
 * @param {Context} context
 * @param {Kind<any, any>} kind
 * @param {number} workload
 */
export function checkForm(context, { keptForm: own = 0 }, workload) {
  const prefix = prefixOf(workload);
  const found = Number(context.get(prefix + FORM));
  if (found !== own && context.keys(prefix).length > 0) throw otherForm(found, own);
}

/**
 * @param {number} found
 * @param {number} own
 */
function otherForm(found, own) {
  return new UserError(`what is kept of it has form ${found}, and this version reads form ${own}`);
}
