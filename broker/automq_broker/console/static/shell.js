// The sidebar, and the page that the URL selects.
import { signOut } from "./lib/api.js";
import { link, useRoute } from "./lib/route.js";
import { html, useEffect, useRef, useVisitor } from "./lib/ui.js";
import { Activity } from "./pages/activity.js";
import { Broker } from "./pages/broker.js";
import { Brokers } from "./pages/brokers.js";
import { Cost } from "./pages/cost.js";
import { Group } from "./pages/group.js";
import { Groups } from "./pages/groups.js";
import { Link } from "./pages/link.js";
import { Links } from "./pages/links.js";
import { Overview } from "./pages/overview.js";
import { Runbook } from "./pages/runbook.js";
import { Subject, Subjects } from "./pages/subjects.js";
import { Topic } from "./pages/topic.js";
import { Topics } from "./pages/topics.js";
import { Trash } from "./pages/trash.js";
import { Usage } from "./pages/usage.js";
import { User } from "./pages/user.js";
import { Users } from "./pages/users.js";
import { Heading, Note } from "./parts/blocks.js";

// `blockedBy` names the visitor field that holds the reason why the page is unavailable. Pages with an icon are in the menu,
// unless the visitor field that `listedIf` names is false.
const PAGES = [
  { path: "", section: "Overview", view: Overview, icon: "M3 12h4l3-8 4 16 3-8h4" },
  { path: "overview", section: "Overview", view: Overview },
  { path: "runbook", section: "Overview", view: Runbook, needsName: true },
  {
    path: "brokers",
    section: "Brokers",
    view: Brokers,
    icon: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  },
  { path: "broker", section: "Brokers", view: Broker, needsName: true },
  {
    path: "topics",
    section: "Topics",
    view: Topics,
    blockedBy: "why_no_kafka",
    icon: "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  },
  { path: "topic", section: "Topics", view: Topic, needsName: true, blockedBy: "why_no_kafka" },
  { path: "trash", section: "Topics", view: Trash, blockedBy: "why_no_kafka" },
  {
    path: "subjects",
    section: "Schemas",
    view: Subjects,
    blockedBy: "why_no_kafka",
    listedIf: "has_subjects",
    icon: "M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2",
  },
  { path: "subject", section: "Schemas", view: Subject, needsName: true, blockedBy: "why_no_kafka" },
  {
    path: "groups",
    section: "Groups",
    view: Groups,
    blockedBy: "why_no_kafka",
    icon: "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
  },
  { path: "group", section: "Groups", view: Group, blockedBy: "why_no_kafka" },
  {
    path: "users",
    section: "Users",
    view: Users,
    blockedBy: "why_no_kafka",
    icon: "M12 4a4 4 0 100 8 4 4 0 000-8zM4 21a8 6 0 0116 0",
  },
  { path: "user", section: "Users", view: User, needsName: true, blockedBy: "why_no_kafka" },
  {
    path: "links",
    section: "Links",
    view: Links,
    blockedBy: "why_no_cluster",
    icon: "M9 7H7a5 5 0 000 10h2M15 7h2a5 5 0 010 10h-2M8 12h8",
  },
  { path: "link", section: "Links", view: Link, needsName: true, blockedBy: "why_no_cluster" },
  { path: "decisions", section: "Activity", view: Activity, blockedBy: "why_no_cluster" }, // for existing bookmarks
  {
    path: "activity",
    section: "Activity",
    view: Activity,
    blockedBy: "why_no_cluster",
    icon: "M4 8h16l-4-4M20 16H4l4 4",
  },
  { path: "usage", section: "Usage", view: Usage, blockedBy: "why_no_cluster", icon: "M5 20V10M12 20V4M19 20v-7" },
  {
    path: "cost",
    section: "Cost",
    view: Cost,
    blockedBy: "why_no_cluster",
    icon: "M12 2v20M17 6h-7a3 3 0 000 6h4a3 3 0 010 6H6",
  },
];

const NOT_FOUND = {
  view: () => html`<${Heading} title="No such page" about="Check the URL, or choose a page from the menu." />`,
};

export function Shell() {
  const [route, visitor, main] = [useRoute(), useVisitor(), useRef()];
  const page =
    PAGES.find(({ path, needsName }) => path === route.page && (!needsName || route.query.name)) ?? NOT_FOUND;
  const reason = visitor[page.blockedBy];
  // Move the focus from the menu to the new page, for keyboard and screen reader users.
  useEffect(() => main.current.focus({ preventScroll: true }), [route.hash]);
  const isListed = ({ icon, listedIf }) => icon && (!listedIf || visitor[listedIf]);
  const entry = ({ path, section, icon }) =>
    html`<a href=${link(path)} aria-current=${section === page.section && "page"}>
      <svg viewBox="0 0 24 24" aria-hidden="true"><path d=${icon} /></svg>${section}
    </a>`;
  return html`<div class="shell">
    <header class="sidebar">
      <p class="brand"><img src="logo.svg" alt="" />AutoMQ</p>
      <nav aria-label="Sections">${PAGES.filter(isListed).map(entry)}</nav>
      <div class="visitor">
        <p class="bootstrap">Bootstrap<br /><code>${visitor.bootstrap}</code></p>
        ${visitor.is_signed_in && html`<p class="row spread">${visitor.name}<button onClick=${signOut}>Sign out</button></p>`}
      </div>
    </header>
    <main class="stack" tabindex="-1" ref=${main}>
      ${reason && html`<${Heading} title=${page.section} /><${Note} text=${reason} />`}
      ${!reason && html`<${page.view} key=${route.hash} name=${route.query.name ?? ""} tab=${route.query.tab} />`}
    </main>
  </div>`;
}
