// Vitest loads reporters only from files. This one is defined in node.cjs.
export default globalThis[Symbol.for("tessera.reporter")];
