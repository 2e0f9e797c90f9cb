// Commits an order every 100 ms, through failovers: go run app.go, with DATABASE_URL set. Needs pgx 4.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
)

// A retry has to write, or it would not wait for a synchronous standby; DO NOTHING is not enough.
const insert = "INSERT INTO orders (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET id = excluded.id"

var connection *pgx.Conn

// commit returns an error if the order may not have been stored.
func commit(uri, order string) error {
	limited, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if connection == nil || connection.IsClosed() {
		opened, err := pgx.Connect(limited, uri)
		if err != nil {
			return err
		}
		connection = opened
	}
	_, err := connection.Exec(limited, insert, order)
	if err != nil {
		connection.Close(limited)
	}
	return err
}

func newOrder() string {
	id := make([]byte, 16)
	rand.Read(id)
	return fmt.Sprintf("%x", id)
}

func main() {
	for order := newOrder(); ; time.Sleep(100 * time.Millisecond) {
		err := commit(os.Getenv("DATABASE_URL"), order)
		var told *pgconn.PgError
		if err == nil {
			fmt.Println("ok", order)
			order = newOrder()
		} else if errors.As(err, &told) && (told.Code[:2] == "22" || told.Code[:2] == "23" || told.Code[:2] == "42") {
			panic(err) // the statement is invalid
		} else { // the order keeps its key, because an unanswered commit may have succeeded
			fmt.Println("fail", err)
		}
	}
}
