"""Ordinary messages to a shop, written for these tests."""

PROSE = {
    "English": "Hello, I'd like two oak chairs (the “Nordic” model). Could you deliver them on Friday? Don't forget it.\nThanks!",
    "German": "Grüß Gott, wir hätten gern zwei Stühle „Größe M“ und einen Tisch für 1¼ Meter Länge. Schöne Grüße!",
    "French": "Bonjour, j’aimerais échanger la chaise «base de chêne» : elle est abîmée. Pouvez-vous l'enlever jeudi ?",
    "Polish": "Dzień dobry, chciałbym zamówić dwa krzesła i żółty stół. Czy dostawa będzie możliwa w środę?",
    "Turkish": "Merhaba, iki meşe sandalye sipariş etmek istiyorum. İstanbul'a teslimat kaç gün sürüyor?",
    "Vietnamese": "Xin chào, tôi muốn đặt hai chiếc ghế gỗ sồi. Cửa hàng có thể giao vào thứ Sáu được không?",
    "Russian": "Здравствуйте! Можно заказать молоко и два стула «Омега» с доставкой в Москву, дом номер пять?",
    "Ukrainian": "Добрий день! Чи можна замовити доставку додому? Мені потрібні два стільці й м’який килим.",
    "Greek": "Καλημέρα, μπορώ να αλλάξω τη διεύθυνση; Θα ήθελα μια εξήγηση για την καθυστέρηση.",
    "Arabic": "مرحبا، أريد شراء كرسيين من خشب البلوط. هل يمكن التوصيل يوم الجمعة؟ شكرا جزيلا.",
    "Hebrew": "שלום, אני רוצה להזמין שני כיסאות ושולחן קטן. האם אפשר לקבל משלוח ביום שישי?",
    "Hindi": "नमस्ते, मुझे लकड़ी की दो बड़ी कुर्सियाँ चाहिए। क्या आप उन्हें शुक्रवार को भेज सकते हैं?",
    "Thai": "สวัสดีครับ ผมต้องการสั่งเก้าอี้สองตัว ช่วยเพิ่มความสูงของโต๊ะได้ไหมครับ เพิ่มความสว่าง",
    "Chinese": "你好，我们的价格很优惠，比较便宜。请问可以在星期五送两把椅子（橡木）到上海吗？",
    "Japanese": "株式会社サンプルの山田です。テーブルとソファーを注文したいのですが、金曜日に届きますか。",
    "Korean": "안녕하세요, 참나무 의자 두 개를 주문하고 싶습니다. 금요일에 배송이 가능할까요? 😊",
}
