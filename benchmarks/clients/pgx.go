// The Go client of the table: pgx default|tuned, with DATABASE_URL set. An attempt is not retried.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4/pgxpool"
)

var tuned = os.Args[1] == "tuned"

func insert(pool *pgxpool.Pool, number int) error {
	ctx := context.Background()
	if tuned {
		limited, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		ctx = limited
	}
	connection, err := pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer connection.Release()
	_, err = connection.Exec(ctx, "INSERT INTO orders VALUES ($1, $2)", "pgx "+os.Args[1], number)
	var refusal *pgconn.PgError
	if tuned && errors.As(err, &refusal) && refusal.Code == "25006" {
		connection.Conn().Close(ctx)
	}
	return err
}

func main() {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	if tuned {
		config.ConnConfig.ConnectTimeout = 3 * time.Second
	}
	pool, err := pgxpool.ConnectConfig(context.Background(), config)
	if err != nil {
		panic(err)
	}
	for number := 0; ; number++ {
		if err := insert(pool, number); err != nil {
			fmt.Println("fail", err)
		} else {
			fmt.Println("ok")
		}
		time.Sleep(200 * time.Millisecond)
	}
}
