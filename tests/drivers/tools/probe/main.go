// The probe of bench/benchmarks/hung/probes.py for the Go driver.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/bson"
	"go.mongodb.org/mongo-driver/mongo"
	"go.mongodb.org/mongo-driver/mongo/options"
)

func operate(client *mongo.Client, name string) error {
	counters, add := client.Database("hung").Collection("counters"), bson.M{"$inc": bson.M{"n": 1}}
	if strings.HasPrefix(name, "read") {
		return counters.FindOne(context.Background(), bson.M{"_id": name}).Err()
	}
	if strings.HasPrefix(name, "write") {
		_, err := counters.UpdateByID(context.Background(), name, add)
		return err
	}
	return client.UseSession(context.Background(), func(session mongo.SessionContext) error {
		_, err := session.WithTransaction(session, func(ctx mongo.SessionContext) (any, error) {
			return counters.UpdateByID(ctx, name, add)
		})
		return err
	})
}

func main() {
	client, err := mongo.Connect(context.Background(), options.Client().ApplyURI(os.Args[1]))
	if err != nil {
		log.Fatal(err)
	}
	pause, err := time.ParseDuration(os.Args[2] + "ms")
	if err != nil {
		log.Fatal(err)
	}
	for _, name := range os.Args[3:] {
		go func() {
			for {
				began, failure := time.Now(), ""
				if err := operate(client, name); err != nil {
					failure = err.Error()
				}
				fmt.Println(name, time.Since(began).Milliseconds(), failure)
				time.Sleep(pause)
			}
		}()
	}
	select {}
}
