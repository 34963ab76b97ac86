// The modules that exist inside a component alone. `Treaty` in treaty.d.ts has their types.
declare module "kelson:scheduler/*";
