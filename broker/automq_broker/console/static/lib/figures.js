// Formulas for amounts derived from a cost report: a topic's share of a bill, and the difference between two bills.
const MONTHLY = "$ a month";
const inputOf = (name, { value, unit, formula }) => ({ name, value, unit, source: `= ${formula}` });
const distinct = (inputs) => [...new Map(inputs.map((input) => [input.name, input])).values()];

export function topicPerMonth(topic, bill) {
  const prices = Object.entries(bill.topic_prices);
  const counted = "measured by the brokers for this topic";
  const copies = { name: "topic_copies", value: topic.cross_zone_copy_bytes_per_s / 1e6, unit: "MB/s", source: "sent to followers in another zone" };
  return {
    value: topic.per_month[bill.system],
    unit: MONTHLY,
    formula: prices.map(([name]) => `topic_${name} × ${name}_price`).join(" + "),
    inputs: distinct([
      { name: "topic_stored", value: topic.stored_bytes / 1e9, unit: "GB", source: "current size of this topic in the bucket" },
      { name: "topic_ingest", value: topic.bytes_in_per_s / 1e6, unit: "MB/s", source: counted },
      { name: "topic_egress", value: topic.bytes_out_per_s / 1e6, unit: "MB/s", source: counted },
      ...(bill.topic_prices.copies ? [copies] : []),
      ...prices.map(([name, price]) => inputOf(`${name}_price`, price)),
      ...prices.flatMap(([, price]) => price.inputs),
    ]),
  };
}

export function topicPerGb(topic, bill) {
  if (topic.per_gb == null) return null;
  const monthly = topicPerMonth(topic, bill);
  return {
    value: topic.per_gb,
    unit: "$ per GB",
    formula: "topic_total / (topic_ingest × month / 1000)",
    inputs: [inputOf("topic_total", monthly), ...monthly.inputs],
  };
}

export function difference(...bills) {
  const [lower, higher] = bills.sort((a, b) => a.per_month - b.per_month);
  const total = (name, bill) => ({ name, value: bill.per_month, unit: MONTHLY, source: `monthly cost of ${bill.title}` });
  return {
    value: higher.per_month - lower.per_month,
    unit: MONTHLY,
    formula: "higher - lower",
    inputs: [total("higher", higher), total("lower", lower)],
  };
}
