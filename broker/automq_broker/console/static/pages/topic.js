// The page of one topic: its size and rates, and tabs for records, partitions, groups and configs.
import { call } from "../lib/api.js";
import { bytes, plural, rate, sum } from "../lib/format.js";
import { paceFor, usePoll } from "../lib/poll.js";
import { link } from "../lib/route.js";
import { lackingIn, useSizes } from "../lib/sizes.js";
import { html, useState, useVisitor } from "../lib/ui.js";
import { Badge, Card, Empty, Heading, Incomplete, Loaded, Tabs } from "../parts/blocks.js";
import { Action } from "../parts/forms.js";
import { number, Table, text } from "../parts/table.js";
import { brokerLink } from "./brokers.js";
import { Configs } from "./configs.js";
import { TopicGroups } from "./groups.js";
import { LinkedTopicNote } from "./links.js";
import { Records } from "./records.js";
import { DeleteTopic, GrowTopic, SendRecord } from "./topic-actions.js";
import { TopicDurability } from "./topic-durability.js";
import { TopicTable } from "./topic-table.js";
import { sizeColumns } from "./topics.js";
import { DeletedTopicNote, TopicHold } from "./trash.js";
import { TopicRemoved } from "./undelete.js";

const TABS = { records: "Records", partitions: "Partitions", groups: "Groups", configs: "Configs" };

export function Topic({ name, tab: requested }) {
  const tab = Object.hasOwn(TABS, requested) ? requested : "records";
  const poll = usePoll(
    (signal) => call("partitions", { topic: name }, signal),
    ({ partitions }) => paceFor(partitions.length),
  );
  const sizes = useSizes(name);
  const [sent, setSent] = useState(null);
  const [undeletions, setUndeletions] = useState(0); // a key, which loads the hold and the records again
  function undeleted() {
    setUndeletions((count) => count + 1);
    poll.refresh();
  }
  const partitions = poll.data?.partitions;
  // A dialog's calls name the `target`, so they are refused if another topic takes the name while the dialog is open.
  const target = { topic: name, expected_id: poll.data?.topic_id };
  const given = { pinned: { target }, disabled: !partitions, denied: poll.data?.denied };
  function show() {
    if (tab === "partitions") return html`<${Partitions} rows=${partitions} sizes=${sizes} />`;
    if (tab === "groups") return html`<${TopicGroups} topic=${name} />`;
    if (tab === "configs") return html`<${Configs} topic=${name} action=${given} />`;
    return html`<${Records} key=${undeletions} topic=${name} sent=${sent} />`;
  }
  return html`<${Heading} title=${name} about=${partitions && summary(partitions, [...(sizes?.values() ?? [])])}>
      <${Action} label="Delete topic" needs=${["DELETE"]} content=${DeleteTopic} ...${given} />
      <${Action} label="Add partitions" needs=${["ALTER"]} content=${GrowTopic} present=${partitions?.length}
        onDone=${poll.refresh} ...${given} />
      <${Action} label="Produce a record" tone="primary" needs=${["WRITE"]} content=${SendRecord} onDone=${setSent} ...${given} />
    <//>
    ${poll.error && html`<${DeletedTopicNote} topic=${name} />`}
    <${TopicDurability} topic=${name} />
    <${TopicHold} key=${`hold ${undeletions}`} topic=${name} action=${given} />
    <${TopicRemoved} key=${name} topic=${name} action=${given} onUndeleted=${undeleted} />
    <${LinkedTopicNote} topic=${name} />
    <${TopicTable} topic=${name} />
    <${Tabs} label="Topic" tabs=${TABS} current=${tab} href=${(each) => link("topic", { name, tab: each })} />
    <${Loaded} poll=${poll} show=${show} />`;
}

function summary(partitions, sizes) {
  const total = (field) => sum(sizes, (row) => row[field]);
  const figures = sizes.some((row) => row.size != null)
    ? [bytes(total("size")), `produce ${rate(total("in"))}`, `fetch ${rate(total("out"))}`]
    : [];
  const text = [plural(partitions.length, "partition"), ...figures].join(" · ");
  return html`${text}<${Incomplete} lacking=${lackingIn(sizes)} />`;
}

function Partitions({ rows, sizes }) {
  const { why_no_cluster } = useVisitor();
  if (!sizes) return html`<${Empty}>Loading…<//>`;
  const leader = (id, row) =>
    html`${id === null ? html`<${Badge} tone="bad">None<//>` : brokerLink(id)}
      <${Incomplete} lacking=${sizes.get(String(row.partition))?.lacking} />`;
  const columns = [
    text("Partition", (row) => row.partition),
    text("Leader", (row) => row.leader, leader, "nowrap"),
    number("Start offset", (row) => row.start),
    number("End offset", (row) => row.end),
    ...(why_no_cluster ? [] : sizeColumns(sizes, (row) => String(row.partition))),
  ];
  return html`<${Card}><${Table} label="Partitions" columns=${columns} rows=${rows} sorted /><//>`;
}
