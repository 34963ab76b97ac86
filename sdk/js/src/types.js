// Lets index.js pass on what types.d.ts declares.
export {};
