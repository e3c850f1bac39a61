// Creates, reads and updates a booking with the generated client and the key in API_KEY. Prints the booking's id.

import { Configuration, DefaultApi, State } from "./index";

declare const process: { env: Record<string, string> };

async function main(): Promise<void> {
  const api = new DefaultApi(new Configuration({ apiKey: process.env.API_KEY }));
  const starts = new Date("2030-12-01T10:00:00Z");
  const card = { kind: "card", digits: "4242" } as const;
  const { id } = await api.createBooking({
    booking: { guests: 2, starts, reminder: "09:00:00", length: "PT1H1.5S", payment: card, note: null },
  });

  const booking = await api.getBooking({ id });
  booking.guests += 1;
  booking.payment = { kind: "invoice", due: new Date("2030-12-24") };
  await api.updateBooking({ id, booking });
  await api.confirmBooking({ id });

  console.log((await api.listBookings({ since: starts, state: State.Confirmed })).at(-1).id);
}

main();
