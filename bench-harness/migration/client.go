// The application of client.py with franz-go or sarama, whichever NAME says.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	start := map[string]func(string, string) func([]byte){"franz-go": withFranz, "sarama": withSarama}
	send := start[os.Args[1]](os.Args[1], os.Args[2])
	for number := 0; ; number++ {
		send([]byte(strconv.Itoa(number)))
		time.Sleep(50 * time.Millisecond)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func show(event string, partition int32, offset int64, value []byte, err error) {
	if err != nil {
		event = "failed " + err.Error()
	}
	fmt.Println(event, partition, offset, string(value))
}

func withFranz(name, bootstrap string) func([]byte) {
	logger := kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return time.Now().Format("15:04:05.000 ") }))
	client := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), logger))
	go func() {
		for {
			client.PollFetches(context.Background()).EachRecord(func(r *kgo.Record) { show("read", r.Partition, r.Offset, r.Value, nil) })
		}
	}()
	return func(value []byte) {
		done := func(r *kgo.Record, err error) { show("acked", r.Partition, r.Offset, value, err) }
		client.Produce(context.Background(), &kgo.Record{Topic: name, Key: value, Value: value}, done)
	}
}

func withSarama(name, bootstrap string) func([]byte) {
	sarama.Logger = log.Default()
	config := sarama.NewConfig()
	config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	// With the default of three retries, writes fail after a second without brokers, and a circuit breaker then opens for 10 s.
	config.Producer.Retry.Max, config.Metadata.Retry.Max, config.Producer.Return.Successes = 200, 200, true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	producer := must(sarama.NewSyncProducer([]string{bootstrap}, config))
	group := must(sarama.NewConsumerGroup([]string{bootstrap}, name, config))
	go func() {
		for {
			log.Println("the session has ended:", group.Consume(context.Background(), []string{name}, reader{}))
			time.Sleep(100 * time.Millisecond)
		}
	}()
	return func(value []byte) {
		record := &sarama.ProducerMessage{Topic: name, Key: sarama.ByteEncoder(value), Value: sarama.ByteEncoder(value)}
		partition, offset, err := producer.SendMessage(record)
		show("acked", partition, offset, value, err)
	}
}

type reader struct{}

func (reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		show("read", record.Partition, record.Offset, record.Value, nil)
		session.MarkMessage(record, "")
	}
	return nil
}
