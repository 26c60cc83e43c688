// franz-go with TLS and SASL. The argument and the output are described in broker/tests/node/security/clients.rs.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type trial struct {
	Brokers, Protocol, Ca, Certificate, Key, Mechanism, User, Password, Topic string
	Token                                                                     bool
	Seconds, Patience                                                         time.Duration
}

func main() {
	var trials []trial
	if err := json.Unmarshal([]byte(os.Args[1]), &trials); err != nil {
		panic(err)
	}
	results := make([]string, len(trials))
	var all sync.WaitGroup
	for i, t := range trials {
		all.Go(func() {
			if err := t.run(); err != nil {
				results[i] = err.Error()
			}
		})
	}
	all.Wait()
	json.NewEncoder(os.Stdout).Encode(results)
}

func (t trial) options() ([]kgo.Opt, error) {
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(t.Brokers, ",")...), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.FetchMaxWait(100 * time.Millisecond)}
	if strings.HasSuffix(t.Protocol, "SSL") {
		authority, err := os.ReadFile(t.Ca)
		if err != nil {
			return nil, err
		}
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(authority)
		if t.Key != "" {
			pair, err := tls.LoadX509KeyPair(t.Certificate, t.Key)
			if err != nil {
				return nil, err
			}
			config.Certificates = []tls.Certificate{pair}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}
	user := scram.Auth{User: t.User, Pass: t.Password, IsToken: t.Token}
	switch t.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: t.User, Pass: t.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(user.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(user.AsSha512Mechanism()))
	case "OAUTHBEARER":
		options = append(options, kgo.SASL(oauth.Auth{Token: t.Password}.AsMechanism()))
	}
	return options, nil
}

func (t trial) run() error {
	ctx, cancel := context.WithTimeout(context.Background(), (t.Seconds+t.Patience)*time.Second)
	defer cancel()
	options, err := t.options()
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.Ping(ctx); err != nil {
		return err
	}
	value := bytes.Repeat([]byte("0123456789"), 5000)
	var last *kgo.Record
	var until time.Time
	for last == nil || time.Now().Before(until) {
		last = &kgo.Record{Topic: t.Topic, Value: value}
		if err := client.ProduceSync(ctx, last).FirstErr(); err != nil {
			return err
		}
		if until.IsZero() {
			until = time.Now().Add(t.Seconds * time.Second)
		}
		time.Sleep(50 * time.Millisecond)
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{t.Topic: {0: kgo.NewOffset().At(last.Offset)}})
	fetched := client.PollRecords(ctx, 1)
	if err := fetched.Err(); err != nil {
		return err
	}
	if !bytes.Equal(fetched.Records()[0].Value, value) {
		return errors.New("read another value")
	}
	return nil
}
