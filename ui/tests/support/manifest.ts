/** A manifest for `namespace/name`, as one YAML document. */
export function manifest(kind: string, path: string, spec: object, lifecycle: object = {}): string {
  const [namespace, name] = path.split("/");
  const metadata = { name, namespace, lifecycle };
  return `---\n${JSON.stringify({ apiVersion: "kelson/v1", kind, metadata, spec })}\n`;
}
