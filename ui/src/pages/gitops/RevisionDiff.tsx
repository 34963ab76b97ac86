import { Link } from "wouter";
import { stringify } from "yaml";
import { useApi } from "@/api/useApi";
import { ChangeBlock } from "@/changes/ChangeBlock";
import { CommitLine } from "@/changes/CommitLine";
import { Diagnostics } from "@/changes/Diagnostics";
import { ShowMore } from "@/changes/ShowMore";
import { TextDiff } from "@/changes/TextDiff";
import { Card } from "@/components/Card";
import { Empty } from "@/components/Empty";
import { Facts } from "@/components/Facts";
import { Loaded } from "@/components/Loaded";
import { objectId } from "@/components/links";
import { Notice } from "@/components/Notice";
import { count } from "@/format";
import { scoped } from "@/shell/useNamespace";

function toYaml(manifest: unknown): string {
  return manifest ? stringify(manifest, { lineWidth: 0 }) : "";
}

export function RevisionDiff({ source, from, to }: Record<"source" | "from" | "to", string>) {
  return (
    <Loaded query={useApi("/v1/git/diff", { source, from, to }, { live: false })}>
      {({ objects, files, omitted, ...diff }) => (
        <>
          <Card
            title={`${count(objects.length, "object")}${files.length > 0 ? ` and ${count(files.length, "file")}` : ""} changed`}
            actions={
              <Link href={scoped("/plan", { source, revision: diff.to.revision })}>
                Plan this revision
              </Link>
            }
          >
            <Facts
              items={[
                [
                  "From",
                  diff.from ? <CommitLine key="from" commit={diff.from} /> : "An empty repository",
                ],
                ["To", <CommitLine key="to" commit={diff.to} />],
              ]}
            />
          </Card>
          <Diagnostics
            title={`Invalid in ${diff.to.revision.slice(0, 7)}, and not compared`}
            tone="bad"
            items={diff.toErrors}
          />
          <Diagnostics
            title={`Invalid in ${diff.from?.revision.slice(0, 7)}, and not compared`}
            tone="warn"
            items={diff.fromErrors}
          />
          {objects.length + files.length === 0 && (
            <Empty title="No differences">
              The valid manifests of this source are the same in both revisions.
            </Empty>
          )}
          <ShowMore items={objects}>
            {({ object, origin, before, after }) => (
              <ChangeBlock
                key={objectId(object)}
                operation={before ? (after ? "update" : "delete") : "create"}
                subject={object}
                origin={origin}
              >
                <TextDiff before={toYaml(before)} after={toYaml(after)} />
              </ChangeBlock>
            )}
          </ShowMore>
          <ShowMore items={files}>
            {({ path, text }) => (
              <ChangeBlock key={path} operation="file" subject={path}>
                {text ? (
                  <TextDiff {...text} />
                ) : (
                  <p className="change-note muted">Secret, binary and large files are not shown.</p>
                )}
              </ChangeBlock>
            )}
          </ShowMore>
          {omitted > 0 && (
            <Notice tone="warn">
              This view omits {count(omitted, "change")}. Compare the output of{" "}
              <code>kelson render</code> to see all of them.
            </Notice>
          )}
        </>
      )}
    </Loaded>
  );
}
