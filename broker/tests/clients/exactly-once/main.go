// The copier of broker/tests/clients/interop/exactly_once.rs with franz-go.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, name, hold := context.Background(), os.Args[2], must(strconv.Atoi(os.Args[3]))
	session := must(kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(name), kgo.InstanceID(name), kgo.ConsumeTopics(name+"-in"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(50*time.Millisecond), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	))
	// This fences the instance before, whose pending offsets the consumer waits for.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		log.Fatal(err)
	}
	for number := 1; ; {
		records := session.PollRecords(ctx, 10).Records()
		if len(records) == 0 {
			continue
		}
		must(0, session.Begin())
		var copies []*kgo.Record
		for _, record := range records {
			partition := int32(must(strconv.Atoi(string(record.Value))) % 3)
			copies = append(copies, &kgo.Record{Topic: name + "-out", Partition: partition, Value: append([]byte("copy of "), record.Value...)})
		}
		must(0, session.ProduceSync(ctx, copies...).FirstErr())
		if number == hold {
			fmt.Println("holding")
			bufio.NewReader(os.Stdin).ReadLine()
			if committed, refusal := session.End(ctx, kgo.TryCommit); committed {
				fmt.Println("committed")
			} else {
				fmt.Println("refused", refusal)
			}
			return
		}
		// The session commits the offsets, and goes back to them after an abort.
		if must(session.End(ctx, kgo.TransactionEndTry(number%3 != 0))) {
			fmt.Println("committed")
		} else {
			fmt.Println("aborted")
		}
		number++
	}
}
