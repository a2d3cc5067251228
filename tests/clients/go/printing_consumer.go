// Prints records like Kafka's console consumer.
//
// Arguments: bootstrap, topic, and the offset at which it assigns partition 0 or the name of its group.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	topic, start := os.Args[2], os.Args[3]
	options := []kgo.Opt{kgo.SeedBrokers(os.Args[1])}
	if offset, err := strconv.ParseInt(start, 10, 64); err == nil {
		partitions := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
		options = append(options, kgo.ConsumePartitions(partitions))
	} else {
		options = append(options, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(start))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(func(record *kgo.Record) {
			fmt.Printf("Partition:%d\tOffset:%d\t%s\n", record.Partition, record.Offset, record.Value)
		})
	}
}
