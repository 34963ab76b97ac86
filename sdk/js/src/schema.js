// A schema: what people may write, and how it is read.

import { UserError } from "./errors.js";

/** @import { About, Document } from "./types.js" */

/** A value that its schema does not take. */
export class Mismatch extends UserError {
  /**
   * @param {string} fault What is wrong, without where.
   * @param {string} pointer
   */
  constructor(fault, pointer = "") {
    super(pointer ? `${pointer}: ${fault}` : fault);
    this.fault = fault;
    this.pointer = pointer;
  }
}

/**
 * A JSON Schema, and the type that its values are read as. The functions of `s` make them.
 * @template T
 */
export class Schema {
  #read;

  /**
   * @param {Document} json
   * @param {About<unknown>} about
   * @param {(value: unknown) => T} read
   */
  constructor(json, about, read, isOptional = false) {
    /**
     * The JSON Schema. Keywords that are undefined fall away when it is written.
     * @readonly
     * @type {Document}
     */
    this.json = { description: about.description, default: about.default, ...json };
    /**
     * Whether it must be written.
     * @readonly
     */
    this.isRequired = !isOptional && this.json.default === undefined;
    this.#read = read;
    // A default that is wrong is found as the framework loads, not when somebody relies on it.
    if (about.default !== undefined) read(about.default);
  }

  /**
   * Checks and reads a JSON value, and fills in defaults. Throws a `UserError` that says where it
   * is wrong.
   * @param {unknown} value
   * @returns {T}
   */
  parse(value) {
    const given = value === undefined ? this.json.default : value;
    if (given === undefined && this.isRequired) throw new Mismatch("is missing");
    return this.#read(given);
  }

  /**
   * The same, but it may be left out.
   * @returns {Schema<T | undefined>}
   */
  optional() {
    const read = this.#read;
    return new Schema(this.json, {}, (it) => (it === undefined ? undefined : read(it)), true);
  }
}

/**
 * Reads a part of a value, so that what is wrong says where.
 * @template T
 * @param {Schema<T>} schema
 * @param {unknown} value
 * @param {string | number} key
 */
export function parsePart(schema, value, key) {
  try {
    return schema.parse(value);
  } catch (error) {
    if (!(error instanceof Mismatch)) throw error;
    throw new Mismatch(error.fault, `${pointerTo(key)}${error.pointer}`);
  }
}

/**
 * Gives the JSON pointer to a field.
 * @param {string | number} key
 */
export function pointerTo(key) {
  return `/${`${key}`.replaceAll("~", "~0").replaceAll("/", "~1")}`;
}
