// The worker of tests/replica_set/workers.py for the Go driver.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"

	"go.mongodb.org/mongo-driver/bson"
	"go.mongodb.org/mongo-driver/mongo"
	"go.mongodb.org/mongo-driver/mongo/options"
)

func round(client *mongo.Client, name string, isOnce bool) error {
	add := func(ctx context.Context, collection string) error {
		_, err := client.Database("failover").Collection(collection).UpdateByID(ctx, name, bson.M{"$inc": bson.M{"n": 1}})
		return err
	}
	transfer := func(ctx mongo.SessionContext) (any, error) {
		if err := add(ctx, "left"); err != nil {
			return nil, err
		}
		return nil, add(ctx, "right")
	}
	return client.UseSession(context.Background(), func(session mongo.SessionContext) error {
		if !isOnce {
			if err := add(context.Background(), "single"); err != nil {
				return err
			}
			_, err := session.WithTransaction(session, transfer)
			return err
		}
		single := client.Database("failover").Collection("single")
		if _, err := single.UpdateMany(context.Background(), bson.M{"_id": name}, bson.M{"$inc": bson.M{"n": 1}}); err != nil {
			return err
		}
		if err := session.StartTransaction(); err != nil {
			return err
		}
		if _, err := transfer(session); err != nil {
			return err
		}
		return session.CommitTransaction(session)
	})
}

func main() {
	client, err := mongo.Connect(context.Background(), options.Client().ApplyURI(os.Args[1]))
	if err != nil {
		log.Fatal(err)
	}
	var hasEnded atomic.Bool
	var clients sync.WaitGroup
	for number := range 4 {
		name := fmt.Sprint(os.Args[2], " ", number)
		clients.Add(1)
		go func() {
			defer clients.Done()
			for !hasEnded.Load() {
				if err := round(client, name, len(os.Args) > 3); err != nil {
					log.Fatal(err)
				}
				fmt.Println(name)
			}
		}()
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
	hasEnded.Store(true)
	clients.Wait()
}
