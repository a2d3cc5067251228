// Produces records of 1000 bytes without a key, with rack-aware partitioning (KIP-1123).
//
// Arguments: bootstrap, topic, records per rack, racks. Each rack gets its own client.
// Prints a line "RACK PARTITION" for each partition that a rack's client wrote to.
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
	count, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	for _, rack := range os.Args[4:] {
		produce(os.Args[1], os.Args[2], rack, count)
	}
}

func produce(bootstrap, topic, rack string, count int) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(bootstrap),
		kgo.DefaultProduceTopic(topic),
		kgo.Rack(rack),
		kgo.RackAwarePartitioning(),
		kgo.ClientID("franz&automq_az="+rack),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	records := make([]*kgo.Record, count)
	for i := range records {
		records[i] = kgo.SliceRecord(make([]byte, 1000))
	}
	if err := client.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
		log.Fatal(err)
	}
	seen := map[int32]bool{}
	for _, record := range records {
		if !seen[record.Partition] {
			seen[record.Partition] = true
			fmt.Println(rack, record.Partition)
		}
	}
}
