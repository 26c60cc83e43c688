// The registry client and the framing of franz-go. ../serializers/mod.rs describes the command line.
//
// The library leaves the formats to others. Reading uses only the schemas that the registry serves.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

const headerName = "__value_schema_id"

type customer struct {
	Name string `json:"name" avro:"name"`
}

type order struct {
	Writer   string   `json:"writer" avro:"writer"`
	Amount   int      `json:"amount" avro:"amount"`
	Customer customer `json:"customer" avro:"customer"`
}

var formats = []struct {
	name, ending, reference string
	kind                    sr.SchemaType
	index                   []int
}{
	{"avro", "avsc", "shop.Customer", sr.TypeAvro, nil},
	{"protobuf", "proto", "customer.proto", sr.TypeProtobuf, []int{1}},
	{"json", "json", "customer.json", sr.TypeJSON, nil},
}

var (
	places  = []string{"prefix", "header"}
	framing = new(sr.ConfluentHeader)
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func avroSchema(ctx context.Context, registry *sr.Client, schema sr.Schema) avro.Schema {
	known := new(avro.SchemaCache)
	for _, reference := range schema.References {
		must(avro.ParseWithCache(must(registry.SchemaTextByVersion(ctx, reference.Subject, reference.Version)), "", known))
	}
	return must(avro.ParseWithCache(schema.Schema, "", known))
}

func protoMessage(ctx context.Context, registry *sr.Client, schema sr.Schema, index []int) *dynamicpb.Message {
	sources := map[string]string{"main.proto": schema.Schema}
	for _, reference := range schema.References {
		sources[reference.Name] = must(registry.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
	}
	compiler := protocompile.Compiler{Resolver: &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(sources)}}
	return dynamicpb.NewMessage(must(compiler.Compile(ctx, "main.proto"))[0].Messages().Get(index[0]))
}

func encode(ctx context.Context, registry *sr.Client, schema sr.Schema, index []int, value order) []byte {
	switch schema.Type {
	case sr.TypeAvro:
		return must(avro.Marshal(avroSchema(ctx, registry, schema), value))
	case sr.TypeProtobuf:
		message := protoMessage(ctx, registry, schema, index)
		check(protojson.Unmarshal(must(json.Marshal(value)), message))
		return must(proto.Marshal(message))
	default:
		return must(json.Marshal(value))
	}
}

func write(ctx context.Context, bootstrap string, registry *sr.Client, schemas string) {
	client := must(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
	defer client.Close()
	text := func(name string) string { return string(must(os.ReadFile(filepath.Join(schemas, name)))) }
	for _, format := range formats {
		subject := "customer." + format.ending
		referenced := must(registry.CreateSchema(ctx, subject, sr.Schema{Schema: text(subject), Type: format.kind}))
		references := []sr.SchemaReference{{Name: format.reference, Subject: subject, Version: referenced.Version}}
		for _, place := range places {
			record := &kgo.Record{Topic: format.name + "-" + place}
			schema := sr.Schema{Schema: text("order." + format.ending), Type: format.kind, References: references}
			stored := must(registry.CreateSchema(ctx, record.Topic+"-value", schema))
			record.Value = encode(ctx, registry, stored.Schema, format.index, order{"go", 7, customer{"Zoë"}})
			if place == "header" {
				record.Headers = []kgo.RecordHeader{{Key: headerName, Value: must(framing.AppendEncodeGUID(nil, stored.GUID, format.index))}}
			} else {
				record.Value = append(must(framing.AppendEncode(nil, stored.ID, format.index)), record.Value...)
			}
			check(client.ProduceSync(ctx, record).FirstErr())
		}
	}
}

func decode(ctx context.Context, registry *sr.Client, record *kgo.Record) (value order) {
	inHeader := len(record.Headers) > 0 && record.Headers[0].Key == headerName
	named := record.Value
	if inHeader {
		named = record.Headers[0].Value
	}
	id, guid, rest, err := framing.DecodeIDOrGUID(named)
	check(err)
	var schema sr.Schema
	if guid == "" {
		schema = must(registry.SchemaByID(ctx, id))
	} else {
		schema = must(registry.SchemaByGUID(ctx, guid)).Schema
	}
	var index []int
	if schema.Type == sr.TypeProtobuf {
		index, rest, err = framing.DecodeIndex(rest, 1)
		check(err)
	}
	if inHeader {
		rest = record.Value
	}
	switch schema.Type {
	case sr.TypeAvro:
		check(avro.Unmarshal(avroSchema(ctx, registry, schema), rest, &value))
	case sr.TypeProtobuf:
		message := protoMessage(ctx, registry, schema, index)
		check(proto.Unmarshal(rest, message))
		check(json.Unmarshal(must(protojson.Marshal(message)), &value))
	default:
		check(json.Unmarshal(rest, &value))
	}
	return value
}

func read(ctx context.Context, bootstrap string, registry *sr.Client, count int) {
	var topics []string
	for _, format := range formats {
		for _, place := range places {
			topics = append(topics, format.name+"-"+place)
		}
	}
	client := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topics...)))
	defer client.Close()
	for count > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Println(string(must(json.Marshal(map[string]any{"topic": record.Topic, "value": decode(ctx, registry, record)}))))
			count--
		}
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	command, bootstrap, schemas := os.Args[1], os.Args[2], os.Args[4]
	registry := must(sr.NewClient(sr.URLs(os.Args[3])))
	if command == "write" {
		write(ctx, bootstrap, registry, schemas)
	} else {
		read(ctx, bootstrap, registry, must(strconv.Atoi(os.Args[5])))
	}
}
