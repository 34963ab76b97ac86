// A framework as its author declares it.

import { UserError, settled, whole } from "./errors.js";
import { object } from "./fields.js";
import { Mismatch, pointerTo } from "./schema.js";

/** @import { Schema } from "./schema.js" */
/** @import { Seat } from "./seat.js" */
/** @import { Call, Document, Fields, Infer, Kind, Query, Remains } from "./types.js" */

/**
 * All that was declared, without its types.
 * @typedef {object} Declared
 * @property {string} name
 * @property {string} version
 * @property {Schema<unknown> | undefined} config
 * @property {Map<string, { schema: Schema<unknown>, kind: Kind<any, any> }>} kinds
 * @property {Map<string, (seat: Seat<any>, call: Call) => unknown>} calls
 * @property {Map<string, (seat: Seat<any>, query: Query) => unknown>} queries
 * @property {(remains: Remains<any>) => void} [onRemoved]
 */

/** Opens a framework to the rest of the SDK. @type {(framework: unknown) => Declared} */
export let declaredOf;

/**
 * Begins a framework. Add its kinds, and make it the default export of the project's `main`.
 * @template {Fields} [F={}]
 * @param {object} about
 * @param {string} about.name 1 to 63 of a-z, 0-9 and -.
 * @param {string} about.version For people.
 * @param {F} [about.config] The fields of `spec.config` in its `kind: Framework`.
 * @returns {Framework<Infer<F>>}
 */
export function framework({ name, version, config }) {
  return new Framework(name, version, config);
}

/**
 * A name, kinds and verbs; `framework` makes one. `C` is its configuration.
 * @template [C=unknown]
 */
export class Framework {
  /** @type {Declared} */
  #declared;

  static {
    declaredOf = (framework) => {
      if (framework instanceof Framework) return framework.#declared;
      throw new TypeError("the default export must be what framework({ name, version }) returns");
    };
  }

  /**
   * @param {string} name
   * @param {string} version
   * @param {Fields} [config]
   */
  constructor(name, version, config) {
    this.#declared = {
      name,
      version,
      config: config && object(config),
      kinds: new Map(),
      calls: new Map(),
      queries: new Map(),
    };
  }

  /**
   * Adds a kind.
   * @template {Fields} F
   * @param {string} name In upper camel case: `Lamp`.
   * @param {Kind<F, C>} kind
   */
  kind(name, kind) {
    const { kinds } = this.#declared;
    if (kinds.has(name)) throw new RangeError(`duplicate kind ${name}`);
    if (typeof kind.tend !== "function") throw new TypeError(`${name} has no tend function`);
    if (kind.count !== undefined && !Object.hasOwn(kind.spec, kind.count)) {
      throw new RangeError(`the count of ${name} is '${kind.count}', which is not a field`);
    }
    whole(`keptForm of ${name}`, kind.keptForm ?? 0, 2 ** 32 - 1);
    kinds.set(name, { schema: object(kind.spec, { description: kind.description }), kind });
    return this;
  }

  /**
   * Adds a verb that changes something and is about no single workload. What it returns is the
   * answer; after a `UserError` nothing is done.
   * @param {string} verb
   * @param {(seat: Seat<C>, call: Call) => unknown} answer
   */
  call(verb, answer) {
    this.#declared.calls.set(verb, answer);
    return this;
  }

  /**
   * Adds a verb that only reads and is about no single workload.
   * @param {string} verb
   * @param {(seat: Seat<C>, query: Query) => unknown} answer
   */
  query(verb, answer) {
    this.#declared.queries.set(verb, answer);
    return this;
  }

  /**
   * Says how a workload that was removed gives back what it holds in the seat's state. It is called
   * before what was kept of the workload goes, at times more than once, and maybe never for one of
   * which nothing is kept. The SDK ends the tasks.
   * @param {(remains: Remains<C>) => void} giveBack
   */
  onRemoved(giveBack) {
    this.#declared.onRemoved = giveBack;
    return this;
  }
}

/**
 * Answers the question `describe`.
 * @param {Declared} declared
 */
export function describe({ name, version, config, kinds }) {
  return {
    name,
    version,
    kinds: [...kinds].map(([title, { schema, kind }]) => ({
      kind: title,
      schema: {
        $schema: "https://json-schema.org/draft/2020-12/schema",
        $ref: "urn:kelson:template",
        title,
        ...schema.json,
        // This keyword would refuse the fields of the template, which the next one knows.
        additionalProperties: undefined,
        unevaluatedProperties: false,
        "x-kelson-per-agent": kind.perAgent || undefined,
        "x-kelson-restart-in-place": kind.restartsInPlace || undefined,
        "x-kelson-autoscale": kind.autoscales || undefined,
        "x-kelson-constraints": kind.constraints,
      },
      templates: [""],
      count: kind.count === undefined ? undefined : pointerTo(kind.count),
    })),
    // The kernel may check a config that is left out as null.
    configSchema: config && {
      ...config.json,
      type: config.json.required ? "object" : ["object", "null"],
    },
  };
}

/**
 * Answers the question `validate`.
 * @param {Declared} declared
 * @param {{ kind: string, spec: Document, before?: Document }} question
 */
export function validate({ kinds }, question) {
  const found = kinds.get(question.kind);
  if (!found) return [];
  const { schema, kind } = found;
  const spec = read(schema, question.spec);
  if (spec instanceof Mismatch) return [{ pointer: spec.pointer, message: spec.fault }];
  const problems = [...(settled("validate", kind.validate?.(spec, question.spec)) ?? [])];
  const before = question.before && read(schema, question.before);
  // Against a specification that this version cannot read, nothing is said.
  if (before && !(before instanceof Mismatch)) {
    problems.push(...(settled("validateChange", kind.validateChange?.(spec, before)) ?? []));
  }
  return problems.map(({ field = [], message }) => ({
    pointer: [field].flat().map(pointerTo).join(""),
    message,
  }));
}

/**
 * Answers the question `variables`.
 * @param {Declared} declared
 * @param {{ kind: string, spec: Document }} question
 */
export function variables({ kinds }, question) {
  const found = kinds.get(question.kind);
  const spec = found && read(found.schema, question.spec);
  // With an empty list, each ${NAME} would be told as a problem beside the true one.
  if (!found || spec instanceof Mismatch) throw new UserError("the specification cannot be read");
  if (typeof found.kind.variables !== "function") return found.kind.variables ?? [];
  return settled("variables", found.kind.variables(spec));
}

/**
 * Gives a specification as it is read, or the `Mismatch` that says why it cannot be.
 * @param {Schema<any>} schema
 * @param {Document} written
 */
function read(schema, written) {
  try {
    return schema.parse(written);
  } catch (error) {
    if (error instanceof Mismatch) return error;
    throw error;
  }
}
