"""A FastAPI application that keeps objects with the types that libraries spell differently."""

import enum
from datetime import UTC, date, datetime, time, timedelta
from typing import Annotated, Literal
from uuid import UUID, uuid4

from fastapi import FastAPI
from pydantic import BaseModel, Field

app = FastAPI(title="Bookings", generate_unique_id_function=lambda route: route.name)


class State(enum.StrEnum):
    OPEN = "open"
    CONFIRMED = "confirmed"


class Card(BaseModel):
    kind: Literal["card"]
    digits: str


class Invoice(BaseModel):
    kind: Literal["invoice"]
    due: date


class Booking(BaseModel):
    id: UUID | None = None
    guests: Annotated[int, Field(ge=1, le=8)]
    starts: datetime
    reminder: time
    length: timedelta
    payment: Annotated[Card | Invoice, Field(discriminator="kind")]
    note: str | None = None
    state: State = State.OPEN
    created: datetime | None = None


BOOKINGS: dict[UUID, Booking] = {}


@app.post("/v2/bookings", status_code=201)
def create_booking(booking: Booking) -> Booking:
    booking.id = uuid4()
    # Databases often return times without a zone.
    booking.created = datetime.now(UTC).replace(tzinfo=None)
    BOOKINGS[booking.id] = booking
    return booking


@app.get("/v2/bookings")
def list_bookings(since: datetime, state: State | None = None) -> list[Booking]:
    return [booking for booking in BOOKINGS.values() if booking.starts >= since and state in (None, booking.state)]


@app.get("/v2/bookings/{id}")
def get_booking(id: UUID) -> Booking:
    return BOOKINGS[id]


@app.put("/v2/bookings/{id}")
def update_booking(id: UUID, booking: Booking) -> Booking:
    BOOKINGS[id] = booking
    return booking


@app.post("/v2/bookings/{id}/confirm")
def confirm_booking(id: UUID) -> Booking:
    BOOKINGS[id].state = State.CONFIRMED
    return BOOKINGS[id]
