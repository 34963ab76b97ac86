import { Link } from "wouter";
import { Badge } from "@/components/Badge";
import { Card } from "@/components/Card";
import { deferred } from "@/components/deferred";
import { Facts } from "@/components/Facts";
import { Page } from "@/components/Page";
import { Installed } from "./Installed";
import { DrillResults, Level } from "./Level";
import { packageHref } from "./usePackages";
import { WithPackage } from "./WithPackage";

const Markdown = deferred(async () => (await import("./Markdown")).Markdown);

function labels(items: string[], isPackage = false) {
  if (items.length === 0) return undefined;
  return (
    <span className="labels">
      {items.map((item) =>
        isPackage ? (
          <Link key={item} href={packageHref(`/${item}`)}>
            {item}
          </Link>
        ) : (
          <code key={item}>{item}</code>
        ),
      )}
    </span>
  );
}

export function PackagePage() {
  return (
    <WithPackage>
      {(item) => (
        <Page
          title={item.name}
          subtitle={item.description}
          badges={
            <>
              <Badge>{item.version}</Badge>
              <Level item={item} />
            </>
          }
          crumbs={[{ label: "Packages", href: packageHref("") }]}
          actions={
            <Link className="button primary" href={packageHref(`/${item.name}/install`)}>
              Install
            </Link>
          }
        >
          <div className="split">
            <Card>
              <Markdown text={item.readme} />
            </Card>
            <div className="stack">
              <Card title="About">
                <Facts
                  items={[
                    [
                      "Homepage",
                      item.homepage?.startsWith("https://") && (
                        <a href={item.homepage} target="_blank" rel="noreferrer">
                          {item.homepage}
                        </a>
                      ),
                    ],
                    ["License", item.license],
                    ["Profiles", item.profiles.join(", ")],
                    ["Dependencies", labels(item.dependencies, true)],
                    ["Agents need", labels(item.requires)],
                    ["Secrets", labels(item.secrets)],
                  ]}
                />
              </Card>
              <DrillResults item={item} />
              <Installed narrow matches={(instance) => instance.package === item.name} />
            </div>
          </div>
        </Page>
      )}
    </WithPackage>
  );
}
