import os
from contextlib import asynccontextmanager

from fastapi import FastAPI
from sqlalchemy import create_engine, text


@asynccontextmanager
async def lifespan(app):
    app.state.engine = create_engine(os.environ["DATABASE_URL"], pool_pre_ping=True)  # the test fails without it
    with app.state.engine.begin() as connection:
        connection.execute(text("CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)"))
    yield
    app.state.engine.dispose()


app = FastAPI(lifespan=lifespan)


@app.put("/orders/{number}", status_code=201)
def place_order(number: int):
    upsert = text("INSERT INTO orders VALUES (:id) ON CONFLICT (id) DO UPDATE SET id = excluded.id")
    with app.state.engine.begin() as connection:
        connection.execute(upsert, {"id": number})
