// The steps of tests/old_drivers with the Go driver. That test builds this file with the old driver of its own go.mod.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"go.mongodb.org/mongo-driver/bson"
	"go.mongodb.org/mongo-driver/mongo"
	"go.mongodb.org/mongo-driver/mongo/options"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(mongo.Connect(ctx, options.Client().ApplyURI(os.Args[1])))
	orders := client.Database("shop").Collection("orders")
	must(orders.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"n": 1}}))
	var documents []any
	for n := range 10 {
		documents = append(documents, bson.M{"n": n})
	}
	must(orders.InsertMany(ctx, documents))
	must(orders.UpdateOne(ctx, bson.M{"n": 1}, bson.M{"$inc": bson.M{"n": 10}}))
	must(orders.DeleteOne(ctx, bson.M{"n": 2}))
	cursor := must(orders.Find(ctx, bson.M{}, options.Find().SetSort(bson.M{"n": 1}).SetBatchSize(2)))
	for cursor.Next(ctx) {
		var found struct{ N int }
		fmt.Println(must(&found, cursor.Decode(&found)).N)
	}
	must(cursor, cursor.Err())
}
