"""Creates, reads and updates a booking with the generated client and the key in API_KEY. Prints the booking's id."""

import os
from datetime import UTC, date, datetime

from openapi_client import ApiClient, Booking, Card, Configuration, DefaultApi, Invoice, Payment, State

api = DefaultApi(ApiClient(Configuration(api_key={"ApiKey": os.environ["API_KEY"]})))
starts = datetime(2030, 12, 1, 10, tzinfo=UTC)
card = Payment(Card(kind="card", digits="4242"))
created = api.create_booking(Booking(guests=2, starts=starts, reminder="09:00:00", length="PT1H1.5S", payment=card, note=None))

booking = api.get_booking(created.id)
booking.guests += 1
booking.payment = Payment(Invoice(kind="invoice", due=date(2030, 12, 24)))
api.update_booking(booking.id, booking)
api.confirm_booking(booking.id)

print(api.list_bookings(since=starts, state=State.CONFIRMED)[-1].id)
