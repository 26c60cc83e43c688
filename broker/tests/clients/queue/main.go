// A share consumer with franz-go. broker/tests/clients/queues.rs describes its arguments and output.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func verdict(job string, delivery int32) kgo.AckStatus {
	switch {
	case strings.HasPrefix(job, "reject"):
		return kgo.AckReject
	case strings.HasPrefix(job, "poison"), strings.HasPrefix(job, "retry") && delivery == 1:
		return kgo.AckRelease
	}
	return kgo.AckAccept
}

func main() {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ShareGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[2]),
		kgo.ShareMaxRecords(7),
		kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				failed.Store(true)
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		var finished []string
		for _, record := range fetches.Records() {
			job := string(record.Value)
			fmt.Println("got", job, record.DeliveryCount())
			status := verdict(job, record.DeliveryCount())
			record.Ack(status)
			if status != kgo.AckRelease {
				finished = append(finished, job)
			}
		}
		if err := client.FlushAcks(context.Background()); !failed.Swap(false) && err == nil {
			for _, job := range finished {
				fmt.Println("done", job)
			}
		}
	}
}
